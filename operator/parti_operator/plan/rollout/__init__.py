"""Plans that bring a changed spec or operator release to the child objects and pods."""
