"""The rules for placing a horde's children, as pure state machines without I/O or clocks."""
