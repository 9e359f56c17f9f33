"""The values and queries that all planning modules share."""
