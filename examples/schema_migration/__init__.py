"""A migration that one node makes while the others wait: an election, and steps made once."""
