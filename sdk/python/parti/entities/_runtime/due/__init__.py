"""Reminders and tells: finds those that are due in the database, and runs them."""
