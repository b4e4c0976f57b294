"""``horde.Row``: from a saved state to the statements for a table of the user."""
