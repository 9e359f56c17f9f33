"""Parsing of user input and formatting of output."""
