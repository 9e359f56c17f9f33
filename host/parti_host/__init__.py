"""The entity host: runs the entity runtime for an application that is written in any language.

The host attaches to its sidecar as an `EntityWorker` and posts each turn to the application, a
stateless HTTP server. Only the host commits, so a turn that is interrupted has changed nothing.
"""
