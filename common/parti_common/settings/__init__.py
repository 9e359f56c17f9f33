"""Defines settings, and parses their values. Each program lists its own settings."""
