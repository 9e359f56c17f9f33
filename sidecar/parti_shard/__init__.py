"""Partition ownership and message routing, as pure state machines.

`Member` is the core of a sidecar: it combines a Raft replica with the parts of this package.
- `state_machine`: the replicated table, changed only by its commands.
- `leases.lease`: why two members never hold a live lease for one partition (G1).
- `leader` and `placement`: the leader's decisions.
- `origin`, `messages`, `owner`: the message path, from a message's entry to its owner.

Events and the time go in, effects come out. Nothing here does I/O, reads a clock, draws random
numbers or logs, so the simulator runs exactly the code that the sidecar runs.
"""
