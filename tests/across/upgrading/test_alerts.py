"""The steps for alerts, and for the observer."""

from tests.across.upgrading.steps import shown_by, step

ELSEWHERE = [
    shown_by(
        "election-store",
        "tests/election/test_shared_connections.py::test_an_outage_is_reported_once",
    ),
    shown_by(
        "observer-tabs",
        "tests/across/released/test_observer.py::test_a_page_of_the_release_cannot_stop_a_process",
        error="this page is out of date",
    ),
]
GONE = (
    *("cron_outdated_node", "horde_outdated_node", "raft_member_outdated"),
    *("merged_saves", "unknown_fields", "unfenced_statement"),
    *("unsearched_task_table", "unknown_cron_job"),
)
SEARCHING = """
import sys
from pathlib import Path

import otpy

source = "".join(file.read_text() for file in Path(otpy.__file__).parent.rglob("*.py"))
print(*(name for name in sys.argv[1:] if f'"{name}"' in source))
"""


@step("removed-alerts")
def test_only_the_release_has_these_problems_and_warnings(release):
    assert release.runs(["-c", SEARCHING, *GONE]).split() == [*GONE] * release.is_old
