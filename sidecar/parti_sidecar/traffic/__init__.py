"""Rates, latency and the busiest keys, measured only while somebody looks."""
