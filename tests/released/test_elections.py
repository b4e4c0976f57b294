"""Candidates of the latest release and of the current version take part in the same elections."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from otpy.testing import eventually
from tests.election.conftest import STORES, servers
from tests.released.conftest import Member, Start, ask_all
from tests.released.released import LATEST

__all__ = ["servers"]

RECORDS = json.loads((Path(__file__).parents[1] / "formats" / "otpy-elections.json").read_text())


@pytest.fixture(scope="module")
def pair(start_members: Callable[[], Start]) -> list[Member]:
    old, new = both = start_members()(old=LATEST, new="current")
    names = [old.name, new.name]
    ask_all(both, "sees", names)
    old.ask("mixed_shop:start_elections", str(old.folder))
    new.ask("mixed_shop:start_elections", str(new.folder), names)
    return both


@pytest.mark.parametrize("kind", ["raft", *STORES])
def test_the_lead_passes_between_the_versions_with_growing_tokens(
    pair: list[Member], servers: Callable[[str], Any], kind: str
) -> None:
    url = "" if kind == "raft" else servers(kind).url
    election = (kind, f"job-{kind}", url() if callable(url) else url)
    leader, follower = pair
    leader.ask("mixed_shop:stand", *election)
    token = leader.ask("mixed_shop:elected", election[1])
    for _ in pair:
        follower.ask("mixed_shop:stand", *election)
        assert ask_all(pair, "mixed_shop:leader", *election) == [leader.name] * 2
        leader.ask("mixed_shop:withdraw", election[1])
        before, token = token, follower.ask("mixed_shop:elected", election[1])
        assert token > before
        leader, follower = follower, leader
    leader.ask("mixed_shop:withdraw", election[1])


def plant_in_etcd(server: Any, record: dict[str, Any]) -> None:
    assert server.post("/v3/lease/grant", {"ID": record["lease"], "TTL": 600})[0] == 200
    assert (
        server.post("/v3/kv/put", {key: record[key] for key in ("key", "value", "lease")})[0] == 200
    )


def plant_in_consul(server: Any, record: dict[str, Any]) -> None:
    def session() -> str | None:  # Consul refuses it until its own node is registered
        status, answer = server.ask("PUT", "session/create", {"LockDelay": "0s"})
        return answer["ID"] if status == 200 else None

    lock = {key: record[key] for key in ("Key", "Value", "Flags")}
    lock |= {"Verb": "lock", "Session": eventually(session, 30.0)}
    assert server.ask("PUT", "txn", [{"KV": lock}])[0] == 200


def plant_in_kubernetes(server: Any, record: dict[str, Any]) -> None:
    metadata = {key: record["metadata"][key] for key in ("name", "namespace", "annotations")}
    assert server.ask("POST", "", record | {"metadata": metadata})[0] == 201


PLANT = {"etcd": plant_in_etcd, "consul": plant_in_consul, "kubernetes": plant_in_kubernetes}


@pytest.mark.parametrize("kind", PLANT)
def test_a_stored_record_names_its_leader(
    pair: list[Member], servers: Callable[[str], Any], kind: str
) -> None:
    server = servers(kind)
    PLANT[kind](server, RECORDS[kind])
    assert pair[1].ask("mixed_shop:leader", kind, "warmer", server.url) == "a@127.0.0.1"
