"""Watching code that runs: where it is, how long it takes, and interrupting it."""
