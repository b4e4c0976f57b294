"""Values between two nodes whose class differs, and otpy's own values in errors."""

from collections import deque

import pytest

from otpy import CallExit, GenServer, Ok, RemoteError, Reply, Via, erpc, gen_server, registry
from otpy._distribution.codec import encode
from tests.distribution.releases import release
from tests.helpers.nodes import cluster

pytestmark = pytest.mark.usefixtures("both_ways")

__all__ = ["cluster"]
NOBODY = Via(registry, ("users", "nobody"))


def call_nobody():
    registry.start_link(name="users", keys="unique")
    gen_server.call(NOBODY, "hello")


def test_the_reason_of_a_failed_call_by_a_via_name_reaches_another_node(cluster):
    a, b = cluster.start("ab").nodes.values()
    with a.attached(), pytest.raises(RemoteError) as failure:
        erpc.call(b.name, call_nobody)
    assert failure.value.reason == (
        "exception",
        ("noproc", ("gen_server", "call", (NOBODY, "hello", 5.0))),
    )


class Echo(GenServer, green=True):
    def init(self, arg):
        return Ok(arg)

    def handle_call(self, request, from_, state):
        return Reply(request)


@pytest.mark.parametrize("count", [1, 30_000], ids=["small", "large"])
def test_a_call_fails_by_itself_until_its_class_is_loaded(cluster, count):
    a, b = cluster.start("ab").nodes.values()
    with b.attached():
        server = gen_server.start(Echo, None)
    source = "@dataclass\nclass Order:\n    item: Any"
    shop = release(source)
    request = [shop.Order(deque([number])) for number in range(count)]
    encode(request)  # the sender knows the class; both nodes share this interpreter
    release("")
    with a.attached():
        with pytest.raises(CallExit, match=r"unreadable.*Order is not loaded"):
            gen_server.call(server, request, 120)
        assert gen_server.call(server, ("get", "key")) == ("get", "key")
        shop = release(f"{source}\n    note: str = 'none'")
        back = gen_server.call(server, request, 120)
    assert back == [shop.Order(deque([number])) for number in range(count)]
