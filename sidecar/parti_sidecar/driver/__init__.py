"""Runs the pure `Member` state machine on the event loop, and exposes its state for monitoring."""
