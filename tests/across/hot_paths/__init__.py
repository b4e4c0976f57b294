"""Limits for the number of function calls on each hot path."""
