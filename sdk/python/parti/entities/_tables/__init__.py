"""Query tables: ordinary tables with chosen fields of one kind, which each commit keeps current.

A table is filled in pages while turns run, as a draft. It gets its name only when it is complete,
so that no query sees a part of the entities.
"""
