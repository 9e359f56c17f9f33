"""Event loops, threads, forks, signals and signatures."""
