"""The running member, as the API services see it.

`sidecar`, `peers`, `links`, `locating` and `store_access` define its interfaces. The other modules
hold the state that the driver shares with the services: awaited outcomes, the store's watchers,
summaries of the member, and the worker's history, health and failing items.
"""
