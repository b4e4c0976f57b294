"""Reports and metrics name an actor by its own class."""

import pykka

from otpy import process, pykka_child
from otpy._runtime.reports import shown_process
from otpy.testing import eventually


class Player(pykka.ThreadingActor):
    def on_receive(self, message):
        raise KeyError(message)


def test_a_crash_names_the_actors_class(node, start_supervised, caplog):
    events = []
    node.events.attach("test", "process_crashed", lambda event, data: events.append(data))
    start_supervised(pykka_child(Player, name="player"))
    process.actor_ref("player").tell("next")
    assert eventually(lambda: events)[0]["class"] == f"{__name__}.Player"
    eventually(lambda: f"{__name__}.Player has stopped abnormally" in caplog.text)
    assert "ActorServer" not in caplog.text


def test_other_reports_name_the_class_but_process_info_stays(node, start_supervised):
    pid = start_supervised(pykka_child(Player, name="player"))
    assert shown_process(node.procs[pid]) == f"'player' ({__name__}.Player)"
    assert process.info(pid)["initial_call"] == "otpy._pykka.ActorServer.init"
