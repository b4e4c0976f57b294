"""A request was given up, but the network delivers one of its messages during a later lease."""

import itertools
import secrets
import threading
from contextlib import closing, suppress
from dataclasses import replace
from urllib.parse import urlsplit

import pytest

from otpy._system.socket_waits import interrupt
from otpy.election.store import Taken
from otpy.testing import Proxy
from otpy.testing.suites._elections import now, wait_until_held
from tests.election.fixtures import STORES
from tests.election.requester import PATIENCE, Obstacle, Requester
from tests.helpers.servers import ORACLE, kubernetes

TTL = 5.0
FULL_RUN = [pytest.param(kind, marks=pytest.mark.full_run) for kind in ("valkey", "kube-apiserver")]


class Network(Proxy):
    """Takes each message to the server as a step towards ``obstacle``, once that is set.

    The server does not learn that its client has left, because it might cancel the request.
    """

    def __init__(self, port):
        self.obstacle = None
        self.is_clients_turn = True
        self.has_answered = threading.Event()  # the server has answered the late message
        super().__init__(("127.0.0.1", port))

    def _pump(self, source, sink):
        is_client = source.getsockname()[1] == self.port
        with suppress(OSError):
            while data := source.recv(65536):
                begins_message = is_client and self.is_clients_turn
                self.is_clients_turn = not is_client
                if self.obstacle and begins_message:
                    self.obstacle.step()
                elif self.obstacle and not is_client and self.obstacle.is_removed.is_set():
                    self.has_answered.set()
                sink.sendall(data)
        if not is_client:
            interrupt(sink)


@pytest.fixture(scope="module")
def api_server(tmp_path_factory):
    with closing(kubernetes.RealServer(tmp_path_factory.mktemp("real"))) as running:
        yield running


@pytest.fixture(params=[*STORES, *FULL_RUN, ORACLE])
def server(request, store_servers):
    if request.param == "kube-apiserver":
        return request.getfixturevalue("api_server")
    return store_servers(request.param)


def with_port(election, old, new):
    (name,) = {"url", "endpoints", "server"} & vars(election).keys()
    return replace(election, **{name: getattr(election, name).replace(str(old), str(new))})


def check_late_message(server, what, number):
    """Delay the message with this number. Return False if the request has fewer messages."""
    election = server.election(f"job-{secrets.token_hex(8)}", TTL)
    port = getattr(server, "port", None) or urlsplit(server.url).port
    with Network(port) as network:
        late = Requester(with_port(election, port, network.port))
        store = election.store(late.candidate, now)
        old = wait_until_held(store, TTL)
        late.ask("holder")  # connects
        network.obstacle = Obstacle(number)
        late.send(what, old.session if what in ("renew", "release") else None)
        if not late.is_held_up():
            late.give_up()
            return False
        sent = store.renew(old.session, PATIENCE) if what == "renew" else None
        if not isinstance(sent, float):
            sent = wait_until_held(store, TTL).sent
        rival = election.store("rival", now)
        place = rival.acquire(None, PATIENCE).session
        late.give_up()
        network.obstacle.is_removed.set()
        network.has_answered.wait(TTL)  # no answer comes if the kill has cut the message short
        assert late.has_stopped.wait(PATIENCE)
        answer = rival.acquire(place, PATIENCE)
        assert isinstance(answer, Taken) or now() > sent + TTL, f"message {number} of {what}"
    return True


def test_no_late_message_frees_the_key_of_a_valid_lease(node, server):
    for what in ("acquire", "renew", "release", "withdraw"):
        for number in itertools.count():
            if not check_late_message(server, what, number):
                break
        assert number > 0
