"""The rules of routing, as pure state machines without I/O or clocks."""
