"""The command ``otpy run``: one program, or several as nodes of one cluster."""

import os

from otpy.tools.run.options import for_node, parse
from otpy.tools.run.pipe import Pipe
from otpy.tools.run.program import Program


def run_command(words: list[str], pipe: Pipe) -> int:
    """Run the tree that the command line names; return the exit code."""
    options = for_node(parse(words, os.environ), pipe.node)
    return Program(options, pipe).run(options.target)
