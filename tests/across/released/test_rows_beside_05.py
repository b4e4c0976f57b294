"""otpy 0.5 saves and deletes keys without their rows, and ``refresh_rows`` repairs the table."""

import pytest

from otpy.testing import eventually
from tests.across.released.members import ask_all
from tests.helpers.releases import FIFTH

pytestmark = pytest.mark.long


class Shop:
    """A node of each release, and a client of this release that never runs the horde."""

    def __init__(self, server, members):
        self.server = server
        self.old, self.new, self.client = members
        self.serving = []
        server.sql("CREATE TABLE orders (number integer PRIMARY KEY, cents integer NOT NULL)")

    def open(self, member):
        member.ask("mixed_keys:open_horde", str(member.folder), {"store": self.server.url()})
        self.serving.append(member)
        ask_all(self.serving, "mixed_keys:has_members", len(self.serving))

    def deploy(self, member):
        self.open(member)
        self.serving.pop(0).ask("mixed_keys:close_horde")

    def add(self, key, cents):
        return self.serving[0].ask("mixed_rows:add", key, cents)

    def refresh(self, *timeout):
        return self.client.ask("mixed_rows:refresh", *timeout)

    def rows(self):
        return dict(self.server.sql("SELECT number, cents FROM orders"))

    def check_logs(self):
        for member in (self.old, self.new):
            log = member.complaints()
            assert not any(word in log for word in ("refresh_rows", "Traceback", "ERROR")), log


@pytest.fixture
def shop(start_members, own_server):
    server = own_server("postgres")
    members = start_members()({"imports": "mixed_rows"}, a=FIFTH, b="current", c="current")
    ask_all(members, "sees", [one.name for one in members])
    yield Shop(server, members)
    for member in members:
        member.kill()


def test_rows_are_filled_after_an_upgrade_and_repaired_after_a_rollback(shop):
    shop.open(shop.old)
    for key in (1, 2, 3):
        shop.add(key, 10)
    shop.deploy(shop.new)
    shop.add(1, 1)
    assert shop.rows() == {1: 11}
    assert shop.refresh() == [3, {}, []]
    assert shop.rows() == {1: 11, 2: 10, 3: 10}

    shop.deploy(shop.old)
    assert [shop.add(key, 5)[0] for key in (1, 2, 4)] == [16, 15, 5]
    shop.old.ask("mixed_rows:delete", 3)
    assert shop.rows() == {1: 11, 2: 10, 3: 10}

    shop.deploy(shop.new)
    assert shop.refresh() == [3, {}, [3]]
    assert shop.rows() == {1: 16, 2: 15, 3: 10, 4: 5}
    shop.old.ask("mixed_rows:delete", 4)  # the key's node matters, and not the caller's
    assert 4 not in shop.rows()
    shop.check_logs()


def test_a_refresh_skips_a_node_of_05_and_names_it_if_there_is_no_other(shop):
    shop.open(shop.old)
    cause = f"{shop.old.name} cannot answer this before it is upgraded"
    eventually(lambda: cause in shop.refresh(0.5), 60.0)  # a busy node may be named instead

    shop.open(shop.new)
    homes = {key: shop.add(key, 10)[1] for key in range(30)}
    assert {*homes.values()} == {shop.old.name, shop.new.name}
    assert shop.rows() == {key: 10 for key, node in homes.items() if node == shop.new.name}
    assert shop.refresh() == [30, {}, []]
    assert shop.rows() == dict.fromkeys(homes, 10)
    assert {key: shop.add(key, 1) for key in homes} == {key: [11, homes[key]] for key in homes}
    shop.check_logs()
