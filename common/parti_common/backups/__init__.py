"""Where backups are kept: directories on a disk or in object storage, and the rules for them."""
