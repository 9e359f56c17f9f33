"""The live page for browsers: its markup, its event stream and its controls."""
