"""HTTP/2 (RFC 9113), HPACK (RFC 7541) and gRPC's messages and statuses, without I/O.

A driver passes received bytes to a `ServerConnection` or a `ClientConnection`, calls `tick` once
per second, handles the events from `take_events`, and writes what `data_to_send` returns. An
`Inbox` per stream turns DATA into gRPC messages.
"""
