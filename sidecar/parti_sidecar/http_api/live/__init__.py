"""The page for browsers: its markup, its stream of events and its controls."""
