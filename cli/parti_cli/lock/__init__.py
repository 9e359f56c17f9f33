"""Starting the program that `parti lock` runs."""
