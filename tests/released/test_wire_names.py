"""Functions and classes that can travel or be stored keep their names and their fields.

``wire_names.txt`` is the record of the latest release, derived by ``wire_names.py``. Released
nodes find a class by ``module:qualname`` and read its fields by position and number, and stored
data has the same form. After a move, add the old place to ``otpy/terms/released_names.py``.
If a recorded name cannot leave its node, add it to ``local_names.txt`` and renew the record.
"""

import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.released.members import CURRENT, HERE, home_of
from tests.released.released import SECOND
from tests.released.signatures import RECORD, Parameters, read


def run(home: Path, *args: str, given: str = "") -> dict[str, str]:
    """Run the script with the version in a folder."""
    done = subprocess.run(
        [sys.executable, str(HERE / "wire_names.py"), *args],
        env={**os.environ, "PYTHONPATH": str(home)},
        input=given,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return read(done.stdout)


def changes(was: str, now: str | None) -> Iterator[str]:
    """Why a node or a file that relies on ``was`` fails with ``now``."""
    if now is None:
        yield "is not found"
    elif was.startswith("def ") and now.startswith("def "):
        breaks = Parameters.read(was[4:]).breaks(Parameters.read(now[4:]))
        yield from (why for why in breaks if "another default" not in why)  # see the surface
    elif was.startswith("members ") and now.startswith("members "):
        yield from (f"has no member {name}" for name in {*was.split()} - {*now.split()})
    elif was != now and not (was == "class" and now.startswith(("fields", "members"))):
        yield f"was {was!r}, and is {now!r}"


def test_the_current_version_reads_and_sends_each_name_as_it_was_released() -> None:
    now = run(CURRENT, "found", given=" ".join([*RECORD, "otpy:nobody"]))
    assert "otpy:nobody" not in now
    assert [
        f"{name}: {why}" for name in RECORD for why in changes(RECORD[name], now.get(name))
    ] == []


def test_the_record_is_what_the_release_has(tmp_path_factory: pytest.TempPathFactory) -> None:
    assert run(home_of(SECOND, tmp_path_factory)) == RECORD


@pytest.mark.parametrize(
    "name",
    [
        "otpy.terms.messages:Down",
        "otpy.terms.calls:From",
        "otpy.behaviours._remote:run",
        "otpy.behaviours._remote:run_later",
        "otpy.behaviours._remote:BadRpc",
        "otpy.behaviours._rex:in_turn",
        "otpy.behaviours._reqids:RequestId",
        "otpy.behaviours._task:start_child",
        "otpy.behaviours._task:Order",
        "otpy.behaviours._task:Origin",
        "otpy.behaviours._app_spec:ApplicationSpec",
        "otpy.behaviours._children:ChildInfo",
        "otpy.behaviours._stage_loop:Events",
        "otpy.horde.registry:_start_child",
        "otpy.machines.cron_ledger:Tables",
        "otpy.machines.cron_ledger:whole",
        "otpy.machines.lease_granter:Record",
        "otpy.machines.replicated:Failure",
        "otpy.ra._store:Birth",
    ],
)
def test_the_record_has_what_is_known_to_travel(name: str) -> None:
    assert name in RECORD


@pytest.mark.parametrize(
    ("was", "now"),
    [
        ("fields a b", "fields b a"),
        ("fields a", "fields a b"),
        ("fields a", "class"),
        ("members A B", "members A"),
        ("def (a)", "def (a, b)"),
        ("class", "sent as otpy.moved:Class"),
        ("def ()", "sent as otpy.moved:function"),
        ("class", None),
    ],
)
def test_a_change_is_found(was: str, now: str | None) -> None:
    assert list(changes(was, now))
