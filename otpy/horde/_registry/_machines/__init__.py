"""The rules of a registry, as a pure state machine without I/O or clocks."""
