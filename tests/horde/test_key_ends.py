"""The process of a key that is stopped for good."""

from otpy import gen_server
from otpy.horde._children._machines.supervisor import Children
from tests.horde.carts import Cart
from tests.horde.key_shop import shop as shop


def test_terminate_runs_although_the_horde_has_already_forgotten_the_key(shop, monkeypatch):
    reasons, s = [], shop()
    monkeypatch.setattr(Cart, "terminate", lambda _, reason, items: reasons.append(reason))
    pid = s.call("a@sim", "pid")
    monkeypatch.setattr(Children, "entry", lambda *_: None)
    s.sim.call(pid.node, gen_server.stop, pid)
    assert reasons == ["normal"]
