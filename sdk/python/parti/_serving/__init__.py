"""The worker side: partition assignments, message lanes and handlers."""
