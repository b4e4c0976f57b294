"""The keys on their own node: their starts, their processes, and their ends."""
