"""Runs entities at their owner.

A message goes from `worker` to `calls`, which finds its entity in `memory`, has `turns` run the
method, and answers when `committer` has saved the effect. `holdings` takes partitions in the
store; `scheduler` turns stored reminders and tells into messages.
"""
