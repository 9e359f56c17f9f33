"""The optional webhook that gives annotated pods a sidecar which only sends."""
