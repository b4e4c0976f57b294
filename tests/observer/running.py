"""``otpy observer`` as an OS process, and requests to it."""

import http.client
import json
import re
import subprocess
import time
from urllib.parse import urlencode, urlsplit

from tests.helpers.forking import NODE
from tests.helpers.programs import PYTHON
from tests.helpers.terminal import Terminal
from tests.observer import shop
from tests.tools.running import home_in

PRELOAD = (*NODE, "otpy.observer._serving", "otpy.tools.observer")
TIMEOUT = 60.0  # seconds; a busy machine needs them


class Running(Terminal):
    """An observer of a test's cluster. ``link`` is what it has printed.

    It is given the ports of the nodes ``via``, by default all, and finds the others through them.
    """

    def __init__(self, cluster, folder, *words, port=0, cookie=None, via=None):
        places = [f"{name}:{cluster.call(name, shop.port)}" for name in via or cluster.nodes]
        super().__init__(
            [PYTHON, "-m", "otpy.tools.cli", "observer", "--port", port, *words],
            preload=PRELOAD,
            stderr=subprocess.STDOUT,
            env=home_in(folder, OTPY_COOKIE=cookie or cluster.cookie, OTPY_NODE=",".join(places)),
        )
        try:
            self.link = self.satisfies(re.compile(r"https?://\S+").search)[0]
        except AssertionError:
            self.close()
            raise AssertionError(self.text) from None
        self.port = urlsplit(self.link).port
        self.cookie = None

    def request(self, path, method="GET", body=None, **headers):
        """Return the answer. Headers have ``_`` for ``-``."""
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT)
        given = {name.replace("_", "-"): value for name, value in headers.items()}
        if self.cookie:
            given.setdefault("Cookie", self.cookie)
        connection.request(method, path, body, given)
        return connection.getresponse()

    def enter(self):
        """Get the cookie, as a browser does with the link."""
        answer = self.request(self.link.partition(str(self.port))[2])
        self.cookie = answer.headers["Set-Cookie"].partition(";")[0]
        return answer

    def stream(self, page, **query):
        """Yield the data of a page, until the caller stops."""
        answer = self.request(f"/live/{page}?{urlencode(query)}")
        assert answer.status == 200, answer.read()
        with answer:
            for line in answer:
                if line.startswith(b"data: "):
                    yield json.loads(line[6:])

    def until(self, page, condition, **query):
        """Return the first data of a page that fulfil a condition."""
        stream = self.stream(page, **query)
        deadline = time.monotonic() + TIMEOUT
        try:
            for data in stream:
                if data["page"] and condition(data["page"]):
                    return data
                assert time.monotonic() < deadline, data
            raise AssertionError("the stream has ended")
        finally:
            stream.close()

    def stop_process(self, pid, **order):
        """Stop a process of the present incarnation of its node."""
        nodes = {one["node"]: one for one in next(self.stream("events"))["nodes"]}
        incarnation = nodes[pid.rpartition(".")[0]]["incarnation"]
        return self.act("stop", of=pid, incarnation=incarnation, **order)

    def act(self, action, **order):
        body = json.dumps(order)
        answer = self.request(f"/act/{action}", "POST", body, Content_Type="application/json")
        return answer.status, answer.read().decode()
