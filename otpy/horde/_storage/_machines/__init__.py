"""The data that a durable server saves, as pure state machines without I/O or clocks."""
