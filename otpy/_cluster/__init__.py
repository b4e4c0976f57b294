"""Cluster-wide names, locks, leases and groups: server processes that run ``machines``."""
