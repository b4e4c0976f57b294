"""State machines for hosting keys. They do no I/O, and take the time as an argument."""
