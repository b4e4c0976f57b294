"""A key that is saved by a script, and read by a program that imports the script as a module.

The script's rows name the module ``__main__``. Only the marks in their tags say which file that is.
"""

import sys
from dataclasses import dataclass

from otpy import GenServer, Node, Ok, gen_server, horde, supervisor


@dataclass
class Note:
    text: str


class Notebook(GenServer):
    def init(self, owner):
        return Ok([])

    @gen_server.request
    def add(self, notes, text):
        notes.append(Note(text))
        assert {type(one) for one in notes} == {Note}
        return [one.text for one in notes]


def add_note(store: str, text: str) -> list[str]:
    """Add a note, and return all of them."""
    with Node() as alone, alone.attached():
        supervisor.start_link([horde.child_spec(name="notebooks", store=store)])
        return horde.call("notebooks", (Notebook, "ann"), Notebook.add(text))


if __name__ == "__main__":
    add_note(sys.argv[1], "of the script")
