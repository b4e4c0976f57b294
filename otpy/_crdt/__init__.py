"""A map that several nodes write at once."""
