"""The answers about stored keys that a node gives to the commands and the observer."""
