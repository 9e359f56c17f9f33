"""Plans for replicated settings: policy, member zones and weights, items, partition count."""
