"""The parts of `parti entities` that talk to workers."""
