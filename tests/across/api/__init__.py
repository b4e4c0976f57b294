"""Rules that hold for the whole public API."""
