"""The replicated state that the Raft log drives, and its encoding."""
