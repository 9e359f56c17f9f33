"""The local development cluster of `parti dev`."""
