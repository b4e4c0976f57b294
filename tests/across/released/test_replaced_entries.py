"""A release uses a ledger in which slots keep the definitions of replaced entries."""

import pytest

from tests.helpers.releases import LATEST

NAMES = [f"{short}@127.0.0.1" for short in "ab"]


@pytest.mark.parametrize("store", ["sqlite", "raft"])
def test_a_kept_definition_outlives_a_roll_back(start_members, store, tmp_path):
    start = start_members()
    ledger = "raft" if store == "raft" else f"sqlite:///{tmp_path}/cron.db"

    def boot(short, version):
        (member,) = start(**{short: version})
        member.ask("mixed_slots:start", str(member.folder / short), ledger, NAMES)
        return member

    old, new = boot("a", LATEST), boot("b", "current")
    new.ask("mixed_slots:replace_with_an_open_slot", ledger, "one")
    old.ask("mixed_slots:await_state", ledger, "one", "waiting")
    for version in (LATEST, "current"):
        new.stop()
        new = boot("b", version)
        new.ask("mixed_slots:await_state", ledger, "one", "waiting")
    new.ask("mixed_slots:serve", ledger)
    assert new.ask("mixed_slots:await_state", ledger, "one", "done") == ["old"]
    old.ask("mixed_slots:await_state", ledger, "one", "done")
