"""A Consul server, 1.7 or newer.

The program is looked for in the folder that the variable ``OTPY_CONSUL`` names, and on the PATH.
"""

import json
import re
import time
from datetime import datetime

from otpy._stores.http import Http, endpoints_of
from otpy.election._consul import Consul
from otpy.terms.errors import StoreError
from tests.helpers import needs
from tests.helpers.ports import free_ports
from tests.helpers.servers.daemon import Daemon, find

CONSUL = find("consul", "OTPY_CONSUL")
MISSING = None if CONSUL else "no consul on the PATH or in the folder OTPY_CONSUL"
QUICK = {
    "log_level": "debug",  # for ``seconds_left``
    "session_ttl_min": "1s",
    "disable_update_check": True,
    "performance": {"raft_multiplier": 1},
}


class Server(Daemon):
    least_ttl = 1
    silent = 3.0

    def __init__(self, directory, servers=1, join=(), **options):
        """Start one of ``servers``, or a client for 0. ``options`` are those of its file."""
        needs.server(MISSING)
        self.port, self.lan, wan, rpc = free_ports(4)
        self.url = f"http://127.0.0.1:{self.port}"
        self.http = Http(endpoints_of("url", self.url, self.port, False))
        ports = {"http": self.port, "dns": -1, "serf_lan": self.lan, "serf_wan": wan, "server": rpc}
        ports |= options.pop("ports", {})
        config = directory / "config.json"
        joined = {"retry_join": list(join), "retry_interval": "100ms"} if join else {}
        config.write_text(json.dumps({**QUICK, **joined, "ports": ports, **options}))
        command = [
            *(CONSUL, "agent", f"-node=n{self.port}"),
            *(("-server", f"-bootstrap-expect={servers}") if servers else ()),
            *("-bind=127.0.0.1", "-client=127.0.0.1", f"-data-dir={directory}/data"),
            f"-config-file={config}",
        ]
        answers = self.has_leader if servers <= 1 else self.listens
        super().__init__(command, directory / "log", answers)

    def election(self, name, ttl, **options):
        return Consul(name, self.url, ttl=ttl, **options)

    def ask(self, method, path, body=None, token=None):
        """Make a request; return the status and the JSON, or else the text."""
        headers = {"X-Consul-Token": token} if token else {}
        answer = self.http.ask(method, f"/v1/{path}", 10, body, headers)
        try:
            return answer.status, answer.json
        except StoreError:
            return answer.status, answer.body.decode()

    def delete_key(self, name):
        assert self.ask("DELETE", f"kv/{name}") == (200, True)

    def session_of(self, name):
        """Return the session that holds a key, with its ``TTL`` in seconds; or None."""
        status, keys = self.ask("GET", f"kv/{name}")
        if status != 200 or "Session" not in keys[0]:
            return None
        for session in self.ask("GET", f"session/info/{keys[0]['Session']}")[1]:
            return session | {"TTL": int(session["TTL"].removesuffix("ms")) / 1000}
        return None

    def seconds_left(self, name):
        """Return what Consul promises. Only its log shows when a session was last renewed.

        A session can also end at any moment, and then only its lock delay keeps the key.
        """
        session = self.session_of(name)
        if session is None:
            return 0.0
        stamps = re.findall(
            r"(\S+) \[DEBUG].* url=/v1/session/(?:create|renew)", self.log.read_text()
        )
        renewed = datetime.fromisoformat(stamps[-1]).timestamp() + 0.001  # it is rounded down
        return min(renewed + session["TTL"] - time.time(), session["LockDelay"] / 1e9)

    def let_pass(self, name, seconds):
        """Consul cannot make a session older, so this only ends one that would be over."""
        session = self.session_of(name)
        if session is not None and seconds >= session["TTL"]:
            self.ask("PUT", f"kv/{name}?release={session['ID']}")  # skips the lock delay
            self.ask("PUT", f"session/destroy/{session['ID']}")

    def listens(self):
        try:
            return self.ask("GET", "status/leader")[0] == 200
        except StoreError:
            return False

    def has_leader(self):
        """Return whether the leader answers; it has a name a little earlier."""
        try:
            return self.ask("GET", "kv/none?consistent")[0] in (403, 404)
        except StoreError:
            return False
