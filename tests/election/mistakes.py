"""Mistakes to plant around the machine of an elector, which ``pure/mistakes.py`` covers.

Each of them permits two valid leases, or a token that does not rise.
"""

from typing import NamedTuple

ELECTOR = "election/_elector.py"
REQUESTS = "election/_requests.py"
LEASE = "global_/_base_lease.py"
SQLITE = "election/_sqlite_store.py"
MEMORY = "election/_memory.py"
RAFT = "ra/_election.py"
POSTGRES = "election/_postgres.py"
MYSQL = "election/_mysql.py"
REDIS = "election/_redis.py"
ETCD = "election/_etcd.py"
CONSUL = "election/_consul.py"
KUBERNETES = "election/_kubernetes.py"


class Mistake(NamedTuple):
    file: str  # within the package
    correct: str
    mistaken: str


# For each part, the mistakes by their names.
MISTAKES = {
    "elector": {
        "the elector's clock ignores a suspend": Mistake(
            ELECTOR, "Now = self.node.clock.boottime", "Now = self.node.clock.now"
        ),
        "a lease's clock ignores a suspend": Mistake(
            ELECTOR,
            "Lease(self.name, term, self.now)",
            "Lease(self.name, term, self.node.clock.now)",
        ),
        "the system's clock ignores a suspend": Mistake(
            "_system/clocks.py", 'getattr(time, "CLOCK_BOOTTIME"', 'getattr(time, "CLOCK_MONOTONIC"'
        ),
        "a node has no clock for suspends": Mistake(
            "_runtime/ports.py", "staticmethod(clocks.boottime)", "staticmethod(clocks.monotonic)"
        ),
        "the elector rounds the ttl up": Mistake(
            ELECTOR, "self.election.seconds,", "min(FOREVER, -(-self.election.seconds // 1)),"
        ),
        "a lease has a copy of its term": Mistake(
            ELECTOR,
            "Lease(self.name, term, self.now)",
            "Lease(self.name, TermRecord(term.token, term.until), self.now)",
        ),
        "a term is valid until the leader has surrendered": Mistake(
            ELECTOR, "not self.is_over and self.lease.valid()", "not self.is_over"
        ),
        "a resigned term is exclusive for ever": Mistake(
            ELECTOR, " and elector.now() < elector.candidate.kept_until", ""
        ),
        "an isolated task gets the margin on top": Mistake(
            ELECTOR,
            "return self.lease.until if",
            "return self.lease.until + self.lease_margin() if",
        ),
        "a request that was given up runs on": Mistake(
            ELECTOR, "process.exit(self.requester[0], KILL)", "pass"
        ),
        "a renewal counts from its reply": Mistake(
            REQUESTS,
            "result = store.renew(session, timeout)",
            "result = store.renew(session, timeout)\n"
            "                    if isinstance(result, float):\n"
            "                        result = current().node.clock.boottime()",
        ),
        "a failed renewal counts as granted": Mistake(
            REQUESTS,
            "the elector reports it\n            result = error",
            "\n            result = current().node.clock.boottime() if what == 'renew' else error",
        ),
        "a withdrawal releases after it was given up": Mistake(
            REQUESTS, "check_thread()\n    if session", "if session"
        ),
        "all candidates of an election have one name": Mistake(
            REQUESTS, "candidate = pid_to_stored(leader)", "candidate = election.name"
        ),
        "a lease has a period of grace": Mistake(
            LEASE, "self._now() < until:", "self._now() < until + self._margin():"
        ),
        "a lease is valid until the elector ends it": Mistake(
            LEASE,
            "not is_task_stopped() and self._lasts()",
            "not is_task_stopped() and self.until > 0",
        ),
        "a lease reads its clock first": Mistake(
            LEASE,
            "until = term.until\n            if self._now() < until:",
            "now = self._now()\n            until = term.until\n            if now < until:",
        ),
        "a leader works until the elector objects": Mistake(
            "election/_behaviour.py", " or not lease._lasts()\n", "\n"
        ),
        "an answer counts for the time before its wait": Mistake(
            ELECTOR,
            "        now = self.now()\n        match",
            "        now = wake - timeout if timeout else self.now()\n        match",
        ),
        "the lease of a quorum is ignored": Mistake(
            ELECTOR, "lease or self.lease_of(term)", "self.lease_of(term)"
        ),
        "the lease of a quorum ignores a suspend": Mistake(
            "global_/_lease.py", "contest, node.clock.boottime)", "contest, node.clock.now)"
        ),
        "a store gets the wall clock": Mistake(
            REQUESTS,
            "store(candidate, current().node.clock.boottime)",
            "store(candidate, current().node.clock.wall)",
        ),
        "a function's URL loses the ttl": Mistake(
            "election/_in_database.py",
            "self.name, self.ttl, self.direct",
            "self.name, TTL, self.direct",
        ),
    },
    "django": {
        "the store does not get the ttl": Mistake(
            "django/_election.py", "str(address.name), self.seconds,", "str(address.name), TTL,"
        ),
    },
    "sqlite": {
        "a failed commit is ignored": Mistake(
            SQLITE,
            'connection.execute("COMMIT")',
            'with suppress(sqlite3.Error): connection.execute("COMMIT")',
        ),
        "an unreadable extension is ignored": Mistake(
            SQLITE, "FileNotFoundError, ValueError", "OSError, ValueError"
        ),
        "an extension is removed before its successor is there": Mistake(
            SQLITE, "draft.chmod(0o644)", "self._path(token).unlink(missing_ok=True)"
        ),
        "an extension is removed before the row is renewed": Mistake(
            SQLITE,
            "        try:\n            # With",
            "        self._remove_extension(session)\n        try:\n            # With",
        ),
        "a follower removes the extension": Mistake(
            SQLITE,
            "        is_far = left",
            "        self._remove_extension(latest.token)\n        is_far = left",
        ),
        "a grant counts from its commit": Mistake(SQLITE, "Acquired(sent,", "Acquired(self.now(),"),
        "a renewal counts from its commit": Mistake(
            SQLITE,
            "latest.extended_until)\n        return sent",
            "latest.extended_until)\n        return self.now()",
        ),
        "an extension counts from its rename": Mistake(
            SQLITE,
            "self._next_end)\n        return sent",
            "self._next_end)\n        return self.now()",
        ),
        "an extension gets its end before its lock": Mistake(
            SQLITE,
            "extensions.write(token, self._next_end)",
            "end = self._next_end()\n            extensions.write(token, lambda: end)",
        ),
        "the ttl is rounded down": Mistake(SQLITE, "_microseconds(ttl)", "_microseconds(int(ttl))"),
        "the clock is rounded down": Mistake(
            SQLITE,
            "_microseconds(clocks.unix_time()) + self.ttl",
            "_microseconds(int(clocks.unix_time())) + self.ttl",
        ),
        "the store does not get the ttl": Mistake(
            "election/_in_database.py",
            "full_name(self), self.path, self.ttl)",
            "full_name(self), self.path)",
        ),
        "a term is taken a little early": Mistake(
            SQLITE, "extended_until) > now", "extended_until) > now + 150_000"
        ),
        "a candidate reads the clock after the extension": Mistake(
            SQLITE, "extended_until) > now", "extended_until) > _microseconds(clocks.unix_time())"
        ),
        "an extension is ignored": Mistake(
            SQLITE, "lasts = max(until, extended_until)", "lasts = until"
        ),
        "an old extension hides the row": Mistake(
            SQLITE, "lasts = max(until, extended_until)", "lasts = (extended_until or until)"
        ),
        "a candidate does not look again under the lock": Mistake(
            SQLITE,
            "execute(SCHEMA)\n            latest = self._latest(connection)",
            "execute(SCHEMA)",
        ),
        "a request that was given up takes the key": Mistake(SQLITE, "check_thread()\n", "\n"),
        "a renewal does not check its token": Mistake(
            SQLITE, "None if token == self.token else", "None if self.holder else"
        ),
        "a renewal takes a free row": Mistake(SQLITE, 'return Lost("key_gone")', "return None"),
        "a failed extension counts as written": Mistake(
            SQLITE,
            "with self._store_errors():\n            ext",
            "with suppress(OSError):\n            ext",
        ),
        "a renewal removes a newer extension": Mistake(
            SQLITE, "if self.until(token) == until:", "if True:"
        ),
        "extensions have no lock": Mistake(SQLITE, "exist_ok=False", "exist_ok=True"),
        "all terms share an extension": Mistake(
            SQLITE, '{self._prefix}-{token}"', '{self._prefix}-7"'
        ),
        "a link has other extensions": Mistake(SQLITE, "os.path.realpath(", "os.path.abspath("),
        "a release frees any term": Mistake(
            SQLITE,
            "if self._latest(connection).token == session:",
            "if session := self._latest(connection).token:",
        ),
        "a token is only the time": Mistake(SQLITE, "max(latest.token + 1,", "max(0,"),
        "a release forgets the token": Mistake(SQLITE, "SET until = 0", "SET until = 0, token = 0"),
        "a commit does not wait for the disk": Mistake("_stores/sqlite.py", "= EXTRA", "= OFF"),
    },
    "memory": {
        "a grant counts from its reply": Mistake(MEMORY, "Acquired(sent,", "Acquired(self.now(),"),
        "a holder keeps its token": Mistake(
            MEMORY,
            "self.last_token += 1",
            "self.last_token += key is None or key.candidate != candidate",
        ),
    },
    "raft": {
        "a renewal counts from its reply": Mistake(RAFT, "return sent if", "return self.now() if"),
        "a follower counts from before its read": Mistake(RAFT, "key, self.now())", "key, sent)"),
        "a follower does not wait for the whole ttl": Mistake(
            RAFT, "(1 + MAX_DRIFT)", "(1 - MAX_DRIFT)"
        ),
        "a follower waits only for its own ttl": Mistake(RAFT, "seen.ttl or 0.0", "0.0"),
        "a key that was renewed is taken": Mistake(RAFT, "key == expired:", "expired is not None:"),
    },
    "postgres": {
        "a grant counts from the end of the sweep": Mistake(
            POSTGRES, "Acquired(sent,", "Acquired(self.now(),"
        ),
        "the ttl is rounded down": Mistake(
            POSTGRES, '"ttl": election.ttl', '"ttl": int(election.ttl)'
        ),
        "a row is taken a little early": Mistake(
            POSTGRES,
            "(until <= clock_timestamp()",
            "(until <= clock_timestamp() + interval '0.15 s'",
        ),
        "a renewal does not check its token": Mistake(
            POSTGRES,
            "JOIN asked USING (name, token)",
            "JOIN (SELECT name, place FROM asked) a USING (name)",
        ),
        "a renewal counts from its reply": Mistake(
            POSTGRES, "else sent for", "else self.now() for"
        ),
        "a release checks only the candidate": Mistake(
            POSTGRES, "token = %(token)s AND until > 'epoch'", "candidate = %(candidate)s"
        ),
    },
    "mariadb": {
        "a renewal counts from its reply": Mistake(
            MYSQL, "> ttl else sent", "> ttl else self.now()"
        ),
        "the ttl is rounded down": Mistake(
            MYSQL, "round(self.ttl * MICROSECONDS)", "int(self.ttl) * MICROSECONDS"
        ),
        "the clock has whole seconds": Mistake(
            "_stores/mysql.py", "'1970-01-01', UTC_TIMESTAMP(6)", "'1970-01-01', UTC_TIMESTAMP()"
        ),
        "a late statement shortens the term": Mistake(
            MYSQL, "GREATEST(`until` + 1,", "GREATEST(0,"
        ),
    },
    "redis": {
        "a grant counts from its reply": Mistake(REDIS, "Acquired(sent,", "Acquired(self.now(),"),
        "a renewal counts from its reply": Mistake(REDIS, "reply.sent", "self.now()"),
        "the clock has whole seconds": Mistake(REDIS, " + clock[2]", ""),
        "a release frees any term": Mistake(REDIS, "'release' and token == given", "'release'"),
        "a lost term is not waited for": Mistake(REDIS, "if blocked <= now and (", "if ("),
    },
    "etcd": {
        "the ttl is rounded to the nearest second": Mistake(
            ETCD, "math.ceil(election.seconds)", "round(election.seconds)"
        ),
        "a renewal counts from the read": Mistake(
            ETCD, "return sent, queue", "return self.now(), queue"
        ),
        "a grant counts from its reply": Mistake(ETCD, "Acquired(sent,", "Acquired(self.now(),"),
        "a lease without its key is renewed": Mistake(
            ETCD, " and queue.leads and first and first.revision == session.revision", ""
        ),
    },
    "consul": {
        "a renewal counts from the read": Mistake(CONSUL, "return sent", "return self.now()"),
        "a grant counts from the lock": Mistake(CONSUL, "Acquired(sent,", "Acquired(self.now(),"),
        "the lock delay is short": Mistake(
            CONSUL, "self.lock_delay * 1000", "self.lock_delay * 500"
        ),
        "a renewal does not read the key": Mistake(
            CONSUL, "if key.session == session:", "if True:"
        ),
    },
    "kubernetes": {
        "a grant counts from its reply": Mistake(
            KUBERNETES, "Acquired(sent,", "Acquired(self.now(),"
        ),
        "a follower waits only for its own ttl": Mistake(
            KUBERNETES, "(_duration(lease) or ttl)", "ttl"
        ),
        "a follower misses renewals": Mistake(
            KUBERNETES, "sorted(lease['spec'].items())", "_transitions(lease)"
        ),
        "a second is taken off every duration": Mistake(
            KUBERNETES, "seconds - 1 if is_padded else seconds", "seconds - 1"
        ),
        "a session is only its candidate": Mistake(
            KUBERNETES, "return (session.uid, session.transitions) == term", "return True"
        ),
    },
}
