"""Singletons, which run once in a cluster: their names, their standbys and their hand-over."""
