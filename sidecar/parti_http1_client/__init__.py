"""The HTTP/1.1 client for the application in the same pod.

The sidecar's HTTP worker, the gateway and the entity host all use it. It imports no gRPC, which
would double the memory of the gateway's process.
"""
