"""The behaviour of leader, candidate and follower."""
