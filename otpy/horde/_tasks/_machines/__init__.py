"""State machines for saved tasks. They do no I/O, and take the time as an argument."""
