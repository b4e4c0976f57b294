"""The way from the address of an outside store to a connection, for all subjects."""
