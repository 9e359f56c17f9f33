"""Runs entities at their partition's owner.

`worker` passes each message to `calls`, which gets the entity from `memory`, runs the method with
`turns`, and replies once `committer` has saved the effect. `holdings` takes partitions in the
store. `scheduler` polls for stored reminders and tells, and `due_runner` runs them.
"""
