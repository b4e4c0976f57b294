"""The steps for the nodes of a cluster."""

from tests.across.upgrading.steps import shown_by

ELSEWHERE = [
    shown_by(
        "too-old",
        "across/released/test_too_old.py::test_a_node_does_not_start_and_says_how_to_upgrade",
        error="Upgrade one release at a time, or stop all old nodes",
    ),
]
