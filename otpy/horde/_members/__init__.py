"""Which nodes belong to a horde, and when one of them is gone."""
