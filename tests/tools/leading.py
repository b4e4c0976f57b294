"""Copies of ``otpy lead`` for its tests."""

from tests.helpers import programs
from tests.helpers.os_processes import all_processes
from tests.helpers.programs import PYTHON
from tests.helpers.terminal import Terminal
from tests.tools.running import COOKIE, LEAD, RUN

OTPY = [PYTHON, "-m", "otpy"]
UP = " as process "  # in the line of the log when a copy is ready
STARTED = " runs as OS process "  # in the line of the log when the program has started


class Hosts:
    """Copies that share only their election, in SQLite by default."""

    def __init__(self, folder, stack):
        self.folder, self.stack = folder, stack
        self.url = f"sqlite:///{folder}/elections.db"

    def elect_in(self, server):
        self.url = server.url() if callable(server.url) else server.url

    def environment(self, host, **variables):
        (home := self.folder / host).mkdir(exist_ok=True)
        usual = {"OTPY_ELECTION": self.url, "OTPY_COOKIE": COOKIE, "XDG_RUNTIME_DIR": ""}
        return programs.own_home(home, **usual | variables)

    def lead(self, host, *words, prefix=(), variables=None, **options):
        options = {"preload": None if prefix else LEAD, **options}
        env = self.environment(host, **variables or {})
        terminal = Terminal([*prefix, *OTPY, "lead", *words], env=env, cwd=self.folder, **options)
        return self.stack.enter_context(terminal)

    def look(self, host, *words, code=0):
        env = self.environment(host)
        preload = (*RUN, "otpy.tools.look.command")
        return programs.run([*OTPY, *words], env=env, preload=preload, code=code).stdout


def descendants_of(pid):
    found, others = [pid], all_processes()
    for parent in found:  # the loop appends to this list
        found += [one.pid for one in others if one.parent == parent]
    return found
