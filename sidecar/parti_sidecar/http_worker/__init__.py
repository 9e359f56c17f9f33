"""The bridge that delivers messages to an application's HTTP server at `worker_url`."""
