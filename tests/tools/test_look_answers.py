"""What each command says about a cluster."""

import re

from otpy.tools.look.names import _extent
from tests.helpers.waiting import until
from tests.tools.looking import rows


def test_cli_10_ls_shows_the_nodes_and_their_problems(shop):
    before = rows(shop.look("ls"))
    assert [(row["NODE"], row["STATE"]) for row in before] == [
        (f"{name}@127.0.0.1", "ready") for name in "abc"
    ]
    assert ["CacheWarmer" in shop.look("ls").splitlines()[number] for number in (1, 2, 3)].count(
        True
    ) == 1
    shop.block(1500)
    try:
        pid = shop.pid("orders")
        told = shop.look("ls", code=1)
        line = next(line for line in told.splitlines() if line.startswith("!"))
        assert re.match(rf"! {pid} orders: 1,(499|500) messages wait.* otpy inspect {pid}$", line)
        (warning,) = shop.json("ls", code=1)["warnings"]
        assert (warning["kind"], warning["name"]) == ("queue_long", "orders")
    finally:
        shop.release()


def test_cli_11_tree_shows_each_child_and_why_it_was_restarted(alone):
    alone.start("a", "b")
    alone.crash()
    told = alone.look("tree", "b")
    assert re.search(r"└─ store.Main +\.\d+ +one_for_one, at most 100 restarts in 5 s", told)
    assert re.search(r"├─ store.Orders +\.\d+ +waiting; restarted.* s ago: KeyError: 'sku'", told)
    assert re.search(r"└─ store.Sessions +\.\d+ +30 × store.Session; .*one_for_one", told)
    assert "leads CacheWarmer for" in alone.look("tree")
    assert alone.look("tree", "b", "--all").count("store.Session ") == 30
    assert "store.Orders" not in alone.look("tree", "b", "--depth", "1")
    assert alone.look("tree", "store.Sessions").count("30 × store.Session") == 2


def test_cli_13_inspect_shows_all_about_a_process(alone):
    alone.start("b")
    old = alone.crash()
    alone.block(3)
    try:
        told = alone.look("inspect", "orders")
        assert re.match(r'b\.\d+ store.Orders "orders"  thread, running handle_cast Buy', told)
        assert re.search(r"^stack .*store.py:\d+ handle_cast", told, re.MULTILINE)
        assert re.search(r"^queue +2 +2 Cast Buy", told, re.MULTILINE)
        assert re.search(r"^restarts +\d+ +\d+ s ago KeyError: 'sku'", told, re.MULTILINE)
        assert re.search(r"^state +did not answer within 1 s", told, re.MULTILINE)
        assert re.search(r"^links +b\.\d+ \(supervisor\)", told, re.MULTILINE)
    finally:
        alone.release()
    dead = alone.look("inspect", old, code=1)
    assert re.match(rf"{old} store.Orders .*has ended", dead)
    assert re.search(r"^crashed +\d+ s ago: KeyError: 'sku'", dead, re.MULTILINE)
    assert re.search(r"^in +handle_call Buy\(sku='bad', n=1\)", dead, re.MULTILINE)


def test_cli_13_a_name_or_state_cannot_harm_the_terminal(shop):
    (tree,) = shop.json("tree", "a")["items"]
    pid = next(child["pid"] for child in tree["children"] if "odd" in str(child["name"]))
    for words in (["inspect", pid], ["tree", "a"], ["top", "--once"], ["events"], ["names"]):
        told = shop.look(*words)
        assert told.replace("\n", "").isprintable(), words
    told = shop.look("inspect", pid)
    assert r'"odd-a\x1b[2J\n漢字"' in told
    assert r"state        '<b>" in told


def test_cli_14_names_shows_who_has_each_name(shop):
    (row,) = rows(shop.look("names", "Cache*"))
    assert (row["NAME"], row["KIND"]) == ("CacheWarmer", "global")
    assert re.match(r"[abc]\.\d+", row["HOLDER"])
    assert shop.look("names", "Cache*").splitlines()[1].endswith("a b c")
    assert shop.look("names", "nobody") == "no name matches nobody\n"


def test_cli_14_names_that_nobody_leads_say_what_they_have(alone):
    alone.start("a", target="kinds:children")
    told = until(lambda: alone.look("names") if "kinds:report" in alone.look("names") else None)
    found = {line.split()[0]: " ".join(line.split()[1:]) for line in told.splitlines()}
    assert found["workers"] == "pg 1 member - - a"
    assert found["names"] == "registry 0 names - - a"
    assert found["jobs"] == "horde 0 children - - a"
    assert re.match(r"cron next \w{3} \d{4}-\d\d-\d\d 09:00\+0000 - - a", found["kinds:report"])


def test_the_next_run_of_an_entry_has_its_seconds_if_there_are_any():
    entry = {"kind": "cron", "paused": False, "next": "2026-01-01T09:00:45+00:00"}
    assert _extent(entry) == "next Thu 2026-01-01 09:00:45+0000"


def test_cli_11_processes_of_otpy_have_their_names(alone):
    alone.start("a", target="kinds:children")
    told = alone.look("tree")
    assert re.search(r"├─ pg +\.\d+ +waiting", told)
    started = alone.look("events", "child_started")
    assert 'child="pg, pg"' in started


def test_cli_14_an_election_is_no_second_holder_of_its_group(alone):
    alone.start("a", "b", target="kinds:children")

    def check():
        lines = alone.look("names", "boss").splitlines()[1:]
        group, leader = sorted(" ".join(line.split()) for line in lines)
        assert group == "boss pg 2 members - - a b"
        assert re.fullmatch(r"boss pg [ab]\.\d+ .* - a b", leader)
        return True

    until(check)


def test_cli_14_two_holders_of_a_name_are_marked(alone):
    alone.start("a", "b")
    alone.eval("a", "node.router.cut('b@127.0.0.1')")
    try:
        until(lambda: "CacheWarmer has 2 holders." in alone.run("names", code=None)[0])
        told = alone.look("names", code=1)
        assert told.count("! CacheWarmer") == 2
        assert "a and b do not see each other." in told
        assert "! a: does not see b@127.0.0.1" in alone.look("ls", code=1)
    finally:
        alone.eval("a", "node.router.heal('b@127.0.0.1')")


def test_cli_16_eval_prints_the_value_or_the_traceback(shop):
    assert shop.look("eval", "b", "len(store.CACHE)") == "1841\n"
    told = shop.look("eval", "b", "store.CACHE['x']", code=1)
    assert told.startswith("Traceback")
    assert "KeyError: 'x'" in told
    shop.nodes["b"].until("evaluates \"store.CACHE['x']\"")


def test_cli_17_events_come_in_order_with_their_reasons(alone):
    alone.start("a", "b")
    alone.crash()
    told = alone.look("events", "child_ended").splitlines()
    assert re.search(r"b  child_ended  pid=b\.\d+ class=store.Orders .*reason=\"KeyError", told[-1])
    found = [one["at"] for one in alone.json("events")["items"]]
    assert found == sorted(found)
