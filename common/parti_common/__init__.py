"""What every process of parti needs and no package owns: clocks, logs, sockets, gRPC channels."""
