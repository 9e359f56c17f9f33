"""Code shared by all parti processes: clocks, logging, sockets, streams and gRPC channels."""
