"""A program after the change that a step asks for."""


def edited(program, *changes):
    """Return a program with each ``(old, new)`` applied. The old text must be in it."""
    for old, new in changes:
        assert old in program, old
        program = program.replace(old, new)
    return program
