"""HTTP/1.1 and WebSocket syntax: parsing, routing and rewriting. No I/O and no clock."""
