"""Saved tasks and saved requests: when they are attempted, and the processes that run them."""
