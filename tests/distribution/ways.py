"""The two ways of a link within one host: through ZeroMQ, and through a Unix socket."""

import pytest

from otpy._distribution.zeromq import ZeroLink
from otpy._system import packet_sockets
from otpy.testing import eventually

ALL = ["zeromq", "direct"] if packet_sockets.ARE_SUPPORTED else ["zeromq"]


def force(way, monkeypatch):
    """Let the links of this program stay on ZeroMQ, or leave it as soon as a session begins."""
    allow = ZeroLink.offer if way == "direct" else lambda link: None
    monkeypatch.setattr(ZeroLink, "allow_direct", allow)


def await_switch(link):
    """Wait until a link has moved, if it has made an offer."""
    eventually(lambda: link.is_direct or link.listener is None)


@pytest.fixture(params=ALL)
def both_ways(request, monkeypatch):
    """Run a test once for each way."""
    force(request.param, monkeypatch)
    return request.param
