"""The definition of entities and the encoding of their calls, shared by callers and workers."""
