"""Starting and stopping the program that `parti lock` runs."""
