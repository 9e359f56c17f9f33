"""The reconciliation loop: observe a cluster, plan, and apply the actions."""
