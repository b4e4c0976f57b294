"""How a process, a term and a node end. See "How work ends" in ``docs/internals.md``."""
