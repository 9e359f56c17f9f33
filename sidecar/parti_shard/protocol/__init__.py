"""The frames that members exchange in addition to Raft messages."""
