"""Methods that are generators: turns that stream their result, and subscriptions to an entity."""
