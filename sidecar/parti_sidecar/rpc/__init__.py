"""RPC plumbing shared by all services: codecs, error statuses, listeners and limits."""
