"""The way of a request from its sender to the process of its key."""
