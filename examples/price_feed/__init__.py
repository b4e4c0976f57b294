"""A WebSocket feed to which exactly one node listens."""
