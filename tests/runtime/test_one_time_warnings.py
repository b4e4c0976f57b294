"""Each kind of one-time warning has a name and a limit of its own."""

from otpy._runtime._current import current
from otpy._runtime._mistakes import LAST_OF_KIND, MAX_WARNINGS, warn_once
from otpy.testing import Simulation
from tests.helpers.logs import warnings_in


def test_a_flood_of_one_kind_does_not_silence_another(caplog):
    def body():
        for number in range(MAX_WARNINGS + 50):
            warn_once(current().node, "slow_saves", f"Room{number} is slow")
        warn_once(current().node, "never_idle_server", "Hall is busy")

    Simulation(seed=1).run(body)
    *flood, other = warnings_in(caplog)
    assert len(flood) == MAX_WARNINGS
    assert [text.endswith(LAST_OF_KIND) for text in flood[-2:]] == [False, True]
    assert other == "Hall is busy"


def test_a_warning_has_its_name_but_is_not_among_the_captured_reports(node, capture_reports):
    warn_once(node, "slow_saves", "Room is slow")
    [record] = capture_reports.records
    assert record.otpy_report == {"label": "warning", "kind": "slow_saves"}
    assert capture_reports.reports == []
