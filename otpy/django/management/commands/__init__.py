"""The command ``otpy``."""
