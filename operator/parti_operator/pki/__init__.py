"""The certificate authority and the certificates of clusters."""
