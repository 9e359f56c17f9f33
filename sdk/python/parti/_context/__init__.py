"""The trace and call-chain headers that the SDK adds to messages."""
