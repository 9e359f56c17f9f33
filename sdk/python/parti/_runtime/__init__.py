"""Event loops, threads, forks and signals."""
