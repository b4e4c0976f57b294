"""Redis: alone, as a replica, or as a sentinel."""

import shutil
import time
from contextlib import closing, suppress

from otpy.election import Redis
from tests.helpers import needs
from tests.helpers.ports import free_port
from tests.helpers.servers.daemon import Daemon, find
from tests.helpers.waiting import until

try:
    import redis
except ImportError:
    redis = None

PROGRAM = find("redis-server", "OTPY_REDIS")
MISSING = None if redis and PROGRAM else "there is no redis-py or no redis-server on the PATH"
DURABLE = ("appendonly yes", "appendfsync always")
MAKE_OLDER = """
redis.call('HINCRBY', KEYS[1], 'until', ARGV[1])
redis.call('HINCRBY', KEYS[1], 'blocked', ARGV[1])
"""


class Server(Daemon):
    """``settings`` are lines of its configuration."""

    program = PROGRAM
    missing = MISSING
    least_ttl = 1.0
    silent = 1.0

    def __init__(self, directory, settings=DURABLE, password=None, options=()):
        needs.server(self.missing)
        self.port, self.password = free_port(), password
        self.names = set()
        self.data = directory / f"redis{self.port}"
        self.data.mkdir()
        lines = [f"port {self.port}", "bind 127.0.0.1", f"dir {self.data}", *settings]
        lines += [f"requirepass {password}"] if password else []
        file = directory / f"redis{self.port}.conf"
        file.write_text("\n".join(lines))
        super().__init__([self.program, file, *options], file.with_suffix(".log"), self.answers)

    @property
    def url(self):
        return f"redis://:{self.password or ''}@127.0.0.1:{self.port}"

    def ask(self, *command):
        """Send a command as an operator."""
        options = {"password": self.password, "decode_responses": True, "protocol": 2}
        with closing(redis.Redis("127.0.0.1", self.port, retry=None, **options)) as client:
            return client.execute_command(*command)

    def answers(self):
        with suppress(redis.ConnectionError):
            return self.ask("PING")

    def election(self, name, ttl):
        """Return an election that has a record, so that its first leader need not wait a ttl."""
        if name not in self.names:
            self.names.add(name)
            self.ask("HSETNX", f"otpy:election:{name}", "server", self.ask("INFO")["run_id"])
        return Redis(name, self.url, ttl=ttl)

    def delete_key(self, name):
        self.ask("DEL", f"otpy:election:{name}")

    def seconds_left(self, name):
        return int(self.ask("HGET", f"otpy:election:{name}", "until")) / 1e6 - time.time()

    def let_pass(self, name, seconds):
        self.ask("EVAL", MAKE_OLDER, 1, f"otpy:election:{name}", -int(seconds * 1e6))

    def lose_data(self):
        self.kill()
        shutil.rmtree(self.data)
        self.data.mkdir()
        self.start()

    def new_ledger(self):
        self.ask("FLUSHALL")
        return self.url

    def replica(self, directory, settings=DURABLE):
        """Return a replica, when it has all data."""
        self.ask("CONFIG", "SET", "repl-diskless-sync-delay", 0)
        own = [f"replicaof 127.0.0.1 {self.port}", f'masterauth "{self.password or ""}"']
        other = type(self)(directory, [*settings, *own], self.password)
        until(lambda: other.ask("INFO")["master_link_status"] == "up")
        return other

    def sentinel(self, directory, password=None):
        """Return a sentinel that watches this server under the name "jobs"."""
        lines = [f"sentinel monitor jobs 127.0.0.1 {self.port} 1"]
        lines += [f"sentinel auth-pass jobs {self.password}"] if self.password else []
        return type(self)(directory, lines, password, ["--sentinel"])
