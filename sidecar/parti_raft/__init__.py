"""Pure Raft consensus with the semantics of etcd-io/raft v3.7.

`RawNode` is one member: ticks, messages and requests go in, a `Ready` with work comes out.
Nothing here does I/O, reads a clock, draws random numbers or logs.
"""
