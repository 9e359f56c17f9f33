"""Turn a Deployment into a PartiCluster, for `kubectl parti convert`. Pure."""
