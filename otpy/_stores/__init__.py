"""Turns the address of an outside store into a connection, for all parts of otpy."""
