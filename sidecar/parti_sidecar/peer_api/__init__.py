"""Traffic between members: the service at `peer_address` and the outgoing links."""
