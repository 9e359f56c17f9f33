"""Cluster membership of this process: bootstrap, join, quorum recovery, drain and removal."""
