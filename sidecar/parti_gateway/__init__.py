"""The gateway process, which carries HTTP requests, WebSockets and gRPC calls to their owners.

It runs as a child of the sidecar, so that no amount of traffic delays a lease renewal. A request
enters at an *origin*, travels as a stream on a *link*, and is delivered by the *owner* to the
server beside it. The sidecar sends the table, the lease and the epochs through `control`.
"""
