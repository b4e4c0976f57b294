"""Each kind of one-time warning has a limit of its own."""

import ast

from otpy import GenServer, gen_server
from otpy.runtime._mistakes import LAST_OF_KIND, MAX_WARNINGS
from otpy.testing import Simulation
from tests.helpers.logs import warnings_in
from tests.helpers.paths import ROOT


class Ticking(GenServer):
    def handle_tick(self, state):
        pass


def test_a_flood_of_one_kind_does_not_silence_another(caplog):
    def body():
        for number in range(MAX_WARNINGS + 50):
            room = type("Room", (GenServer,), {"__qualname__": f"Room{number}"}, name="room")
            gen_server.cast(room, "hello")  # its name is "room", and not its class
        gen_server.start_link(Ticking, None)

    Simulation(seed=1).run(body)
    *flood, other = warnings_in(caplog)
    assert len(flood) == MAX_WARNINGS
    assert [text.endswith(LAST_OF_KIND) for text in flood[-2:]] == [False, True]
    assert "every=" in other


def test_each_use_names_a_constant_kind_of_its_own():
    kinds = []
    for path in (ROOT / "otpy").rglob("*.py"):
        if "warn_once(" in (text := path.read_text(encoding="utf-8")):
            calls = (one for one in ast.walk(ast.parse(text)) if isinstance(one, ast.Call))
            kinds += [one.args[1] for one in calls if ast.unparse(one.func) == "warn_once"]
    assert len(kinds) > 20
    assert all(isinstance(one, ast.Constant) or ast.unparse(one).isupper() for one in kinds)
    assert len(set(map(ast.unparse, kinds))) == len(kinds)
