"""Each kind of one-time warning has a name and a limit of its own."""

from otpy import GenServer, gen_server, global_
from otpy.runtime._mistakes import LAST_OF_KIND, MAX_WARNINGS
from otpy.testing import Simulation
from tests.helpers.logs import warnings_in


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


def test_a_warning_has_its_name_but_is_not_among_the_captured_reports(node, capture_reports):
    gen_server.start_link(Ticking, None)
    [record] = capture_reports.records
    assert record.otpy_report == {"label": "warning", "kind": "missing_tick_interval"}
    assert capture_reports.reports == []


def test_a_warning_about_a_class_definition_has_its_name(caplog):
    class Swapped(GenServer):
        def handle_info(self, state, message):
            pass

    [record] = caplog.records
    assert record.otpy_report == {"label": "warning", "kind": "swapped_state_parameter"}


def test_a_node_without_a_mesh_warns_only_of_its_first_global_name(node, caplog):
    global_.register_name("first", gen_server.start_link(GenServer, None))
    global_.register_name("second", gen_server.start_link(GenServer, None))
    [record] = caplog.records
    assert "each program may have a 'first' of its own" in record.getMessage()
    assert record.otpy_report["kind"] == "global_name_without_cluster"
