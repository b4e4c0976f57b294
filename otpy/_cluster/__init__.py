"""The start of a node, its options, and the wait for its cluster to form."""
