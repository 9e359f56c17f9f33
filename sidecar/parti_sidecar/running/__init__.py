"""The interfaces through which the API services use the running member."""
