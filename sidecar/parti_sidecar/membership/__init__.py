"""A member's way into a cluster (`local_membership`), through a lost quorum, and out again."""
