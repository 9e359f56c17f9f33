"""A Raft replica: the node combined with its log, snapshots and state machine."""
