"""State machines for a horde's membership. They do no I/O, and read no clock."""
