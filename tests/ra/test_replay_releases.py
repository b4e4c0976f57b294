"""Which releases of a machine pass the check of a replay, and the file that this check reads."""

from collections import OrderedDict
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal

import pytest

from otpy import ra
from otpy.ra._checkpoints import CheckpointFiles
from otpy.ra._state_record import HEADER, StateRecord, digest_of
from otpy.testing import eventually
from tests.helpers.paths import ROOT
from tests.helpers.releases import LATEST
from tests.ra.programs import programs  # noqa: F401 - a fixture

# ruff: noqa: F811

SAMPLE = ROOT / "tests" / "formats" / "otpy-raft-digest-1"
SHOP = """
from dataclasses import dataclass, field
from otpy import formerly, ra

@dataclass
class Order:
    cents: int
    item: str

class Shop(ra.Machine):
    def init(self, config):
        return {"orders": [], "stock": {name: 9 for name in {*"abcdefgh"}}, "seen": {*"xyz"}}

    def apply(self, meta, item, state):
        state["orders"].append(Order(100, item))
        return state, len(state["orders"])
"""
CENTS = "[one.cents for one in state['orders']]"
DEARER = SHOP.replace("100", "120")
NEXT_VERSION = """
class Shop(Before):
    version = 1

    @classmethod
    def which_module(cls, version):
        return Before

    def apply(self, meta, item, state):
        return state, None
"""


def with_field(code):
    return code.replace("item: str", "item: str\n    notes: list = field(default_factory=list)")


def renamed(code, mark=""):
    return code.replace("Order", "Sale").replace("@dataclass", f"{mark}\n@dataclass")


FORMERLY = "@formerly('shop:Order')"
HARMLESS = {
    "reply": SHOP.replace('len(state["orders"])', "'thanks'"),
    "field": with_field(SHOP),
    "removed field": SHOP.replace("    item: str\n", "").replace("100, item", "100"),
    "formerly": renamed(SHOP, FORMERLY),
    "renamed": renamed(SHOP),
    "alias": renamed(SHOP) + "Order = Sale",
    "version": SHOP.replace("class Shop", "class Before") + NEXT_VERSION,
    "order of a dict": SHOP.replace('"orders": [], ', "").replace('z"}}', 'z"}, "orders": []}'),
}
HARMFUL = {
    "price": DEARER,
    "price and field": with_field(DEARER),
    "price and formerly": renamed(DEARER, FORMERLY),
    "no order": SHOP.replace('state["orders"].append', ""),
    "version without the old class": DEARER + "    version = 1",
}


def kill_after_an_order(programs, names="a"):
    programs.start(names, SHOP)
    programs.found(names)
    assert programs.command("a", "'lamp'") == 1
    for name in names:
        programs.stop(name, kill=True)


@pytest.mark.parametrize("change", HARMLESS)
def test_a_harmless_change_passes(programs, change):
    kill_after_an_order(programs)
    programs.start("a", HARMLESS[change])
    assert programs.query("a", CENTS) == [100]


def test_a_harmful_change_is_refused_and_the_old_release_opens_the_folder(programs):
    kill_after_an_order(programs)
    for change, code in HARMFUL.items():
        programs.start("a", code)
        assert "give a different state" in programs.query("a", CENTS)["text"], change
        programs.stop("a")
    programs.start("a", SHOP)
    assert programs.query("a", CENTS) == [100]


def test_another_hash_seed_passes(programs):
    kill_after_an_order(programs)
    programs.hash_seed = 7
    programs.start("a", SHOP)
    assert programs.query("a", CENTS) == [100]


def test_a_rollback_to_the_latest_release_passes_the_check_and_so_does_the_next_upgrade(programs):
    kill_after_an_order(programs)
    programs.start("a", DEARER)
    assert programs.query("a", CENTS)["error"] == "NotDone"
    programs.ask("a", f"ra.backup('shop', {str(programs.folder / 'file')!r}, local=True)")
    programs.deploy("a", SHOP, otpy=LATEST)
    assert programs.command("a", "'desk'") == 2
    paths = [str(programs.folder / name) for name in ("file", "b")]
    assert programs.ask("a", f"ra.restore(*{paths}, 'b@127.0.0.1', cluster='copy')") == "copy"
    programs.deploy("a", SHOP, kill=True)
    assert programs.query("a", CENTS) == [100, 100]


def test_a_member_with_a_third_release_gives_its_state_to_each_stopped_member(programs):
    kill_after_an_order(programs, "abc")
    programs.start("ab", DEARER)
    for name in "ab":
        eventually(lambda name=name: "accept_replay" in programs.problems(name))
    programs.start("c", f"{SHOP}# the old price again")
    eventually(lambda: not any(programs.metrics(name)["stopped"] for name in "ab"), 60.0)
    for name in "abc":
        programs.awaits(name, [100], CENTS)


def test_the_operator_accepts_the_replay(programs):
    kill_after_an_order(programs)
    programs.start("a", DEARER)
    assert "ra.accept_replay('shop')" in programs.query("a", CENTS)["text"]
    programs.ask("a", "ra.accept_replay('shop')")
    assert programs.query("a", CENTS) == [120]
    programs.deploy("a", DEARER, kill=True)
    assert programs.query("a", CENTS) == [120]


def test_a_script_can_accept_the_replay_as_soon_as_it_has_started(programs):
    kill_after_an_order(programs)
    programs.start("a", DEARER)
    assert programs.ask("a", "ra.accept_replay('shop', timeout=30.0)") is None
    assert programs.query("a", CENTS) == [120]


def test_a_member_does_not_start_while_its_file_cannot_be_read(programs):
    kill_after_an_order(programs)
    (path,) = (programs.folder / "a" / "checkpoints").glob("*-digest")
    aside = path.rename(programs.folder / "aside")
    path.mkdir()  # root could read a file without permissions
    programs.start("a", DEARER)
    assert "checks a replay cannot be read" in programs.problems("a", "raft_member_down")
    assert "Traceback" not in programs.log("a")
    path.rmdir()
    aside.rename(path)
    programs.ask("a", "ra.restart_server('shop')")
    assert "give a different state" in programs.query("a", CENTS)["text"]


def test_a_torn_file_stops_no_member(programs):
    kill_after_an_order(programs)
    (path,) = (programs.folder / "a" / "checkpoints").glob("*-digest")
    path.write_bytes(path.read_bytes()[:-4] + bytes(4))
    programs.start("a", SHOP)
    assert programs.command("a", "'desk'") == 2


def test_the_machines_of_otpy_are_not_checked(nodes):
    with nodes["a"].attached():
        ra.start_cluster("elections", ra.Elections, nodes.names("a"))
        ra.process_command("elections", ("take", "job", "ann", None))
    assert not nodes.store("a").checkpoints.read_digest("elections")


# The file.


@dataclass
class Line:
    cents: int
    item: str


def sample_state(cents=100):
    return {
        "lines": [Line(cents + number, "lamp") for number in range(40)],
        "first": Line(cents, "x" * 300),
        "scalars": (None, True, 2**70, 0.5, b"\0", Decimal("1.50")),
        "at": datetime(2027, 1, 5, tzinfo=UTC),
        "sets": [{"a", "b"}, frozenset({1, 2})],
        "queue": OrderedDict(b=1, a=2),
    }


def test_the_sample_matches_its_state_and_no_other():
    record = StateRecord.decode(SAMPLE.read_bytes())
    assert record == StateRecord("uid", 7, 2, b"the code", True, *digest_of(sample_state()))
    assert record.encode() == SAMPLE.read_bytes()
    assert record.contradicts(sample_state(101))
    assert record.contradicts(sample_state() | {"queue": OrderedDict(a=2, b=1)})


def test_every_cut_every_changed_byte_and_a_later_version_claim_nothing():
    data = SAMPLE.read_bytes()
    for at in range(len(data)):
        assert StateRecord.decode(data[:at]) is None
        assert StateRecord.decode(data[:at] + bytes([data[at] ^ 0x80]) + data[at + 1 :]) is None
    assert StateRecord.decode(data.replace(HEADER, b"otpy raft digest 2\n")) is None


def test_a_short_record_replaces_a_long_one_and_goes_with_its_member(tmp_path):
    files, short = CheckpointFiles(tmp_path / "new"), StateRecord("uid", 8, 2, b"", False, (), b"")
    files.write_digest("shop", SAMPLE.read_bytes())
    files.write_digest("shop", short.encode())
    assert StateRecord.decode(files.read_digest("shop")) == short
    files.forget("shop")
    assert not [*files.folder.iterdir()]
