"""Message rates, latency and the busiest keys, measured only while they are being polled."""
