"""The Kubernetes operator, which keeps the pods of every PartiCluster in line with its spec.

Reconciliation is level-triggered: observe -> plan (pure) -> act (idempotent) -> write the status.
The operator decides which members exist; the cluster's Raft leader decides where partitions go.
"""
