"""Runs entities at their partition's owner.

`worker` passes each message to `calls`, which reads it into a `request` and hands that to `turns`,
`shared`, `streaming` or `due`. `admission` decides when a call may begin, `loader` reads the
entity, a `code` runs the method, and the answer is sent once `committer` has saved the effect.
`repeats` recognizes calls that have run, and `held_partitions` takes partitions in the database.
"""
