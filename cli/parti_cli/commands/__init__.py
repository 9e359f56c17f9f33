"""The commands of `parti`, grouped by topic."""
