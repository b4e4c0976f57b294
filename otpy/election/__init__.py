"""Elections, which choose one process among several nodes to do a job.

Give an election, such as ``Postgres`` or ``Etcd``, to any child with
``supervisor.child_spec(child, election=...)``, or to a subclass of ``Leader``. The processes that
compete are the *candidates*, the winner is the *leader*, and the time for which it leads is its
*term*. Either your nodes decide among themselves, or an outside *store* does, such as your
database. In tests, you can use ``election.Memory`` in place of a real store.

## A child with an election

otpy starts a child with ``election=`` when its node is elected, and stops it when the term ends.
The children that follow an elected child in your list start without waiting for it, because it may
never run on their node.

At the end of the term, a coroutine is cancelled, but the asyncio tasks that it has created are not.
A plain function ends the next time it waits in one of otpy's functions, such as ``process.sleep``.
If the child ends by itself, so does the term, and the supervisor applies the child's ``restart``
and ``backoff`` as usual.

The child can get its lease from ``election.lease()``, and give up the leadership with
``election.resign()``. So can every process that the child starts with a link.

If the child is a server, ``election.call`` reaches it from any connected node. The pid that the
supervisor lists is not the child's own: it belongs to a proxy, which forwards only calls and casts.
To send other messages, or to reach a server inside an elected tree, give the receiver a ``Global``
name.

A ``Task`` with ``election=`` restarts after a pause even if it has returned normally. If you elect
a whole tree instead, a ``Task`` inside that tree needs ``restart="permanent"`` to do the same, as
under any supervisor.

## What ends with a term

Suppose that your leader starts a ``Task`` in ``elected``, which polls a feed. If the task outlived
the term, two nodes would soon be polling. So otpy ends every process that was started **with a
link** during the term, along with the linked processes that these have started in turn. This
applies to a ``Leader``, a child with ``election=``, a child of a horde, and anything that was
started under a cluster-wide name. Processes that a ``Leader`` starts in ``init`` belong to no term,
and live on.

After a resignation, a crash or a graceful stop, the successor waits until the code of the term's
processes has stopped, but not forever. In a graceful stop, the leader first gets its ``shutdown``
time. Once the leader has ended, the remaining code gets 5 seconds (the node's option
``orphan_grace``). Then the successor starts even if the old code still runs, so give long jobs more
time. Only for the OS process of isolated code does the successor wait until it has ended.

When a leader loses its term involuntarily, as in a split, the successor cannot wait for it. The old
leader gets no more ticks, and a ``Leader`` runs ``surrendered`` as soon as its current callback has
returned. Other blocking code of the term is interrupted within a second, but not while it is inside
a library's call or cleans up. If that would do harm, check ``lease.valid()`` before each step.

otpy does not stop the threads, asyncio tasks and asyncio timers that your code starts, so stop them
yourself, for example in a ``finally`` block. If an elected child or a ``Leader`` has ended, and an
asyncio task or timer from its term is still there about 15 seconds later, otpy logs a warning that
names it. The same warning is not repeated at each restart. otpy cannot see the timers of uvloop.

otpy warns of threads only after a lost lease. Python does not usually record which code has started
a thread, so the warning names all that began during the term. It leaves out those that began while
a ``Supervisor`` was starting another child, and logs them at the level INFO. So if a sibling needs
a thread, start it in that sibling's ``init``. Where threads inherit their starter's context, as on
free-threaded Python, otpy can usually tell for certain, and does not blame the term for the threads
of other processes.

A leader that stops or crashes gives its lease back as soon as its code has finished. The other
candidates have to wait for the lease to expire only if nobody can give it back: after ``kill -9``,
after the loss of a host, or if the program exits without stopping its node. To avoid the last case,
use ``otpy run`` or ``with start_node(...)``, which stop the node for you.

## While a program stops

Suppose that a deploy stops two old programs, and one of them leads. If the other took over, the job
would be cut short again a moment later. So a supervision tree that is about to stop takes over no
leadership, whether by a name, a quorum or a store, and the job passes straight to a program that
stays. Likewise, ``Cron`` leaves new runs to the other nodes. If there is no other node, these runs
count as missed, as if the program had been down.

Under ``otpy run``, gunicorn and ASGI servers, this rule applies from the stop signal on. Under
other WSGI servers, it applies only once the worker has finished its requests. It also applies as
soon as the tree's supervisor begins to stop, or you call ``Node.drain()``.

The rule only prevents takeovers. A job that the tree already leads goes on, and still restarts
after a crash. A singleton that you add with ``start_child`` starts if its name is free, because a
request may be waiting for it. Locks, ``election.once``, ``global_.register_name`` and the node's
other trees are not affected.

## On each side of a split

Suppose that the leader runs on ``c``, which is cut off from ``a`` and ``b``. Until the nodes
notice, which takes up to ``net_ticktime``, calls to the other side fail or time out. Then this
happens:

- **A local name** is not affected.
- **A global name** is free on ``a`` and ``b``, so a standby there takes it, while the old leader
  carries on. When the split heals, the leader on the older node stays, and the other leader
  restarts as a standby.
- **A name with a resolver** behaves in the same way, except that your function chooses which leader
  stays.
- **A name with a quorum** is given up by ``c`` before the lease expires. Then ``a`` or ``b`` gets
  the name, because together they are the majority.
- **A leader with a store** carries on if ``c`` still reaches the store. Otherwise the leader steps
  down before its lease expires, and a node that does reach the store is elected.
- **A process group** has a leader on each side, and a single leader again afterwards.
- **A lock** excludes only the processes on the same side. If a process on each side takes the lock,
  both keep it until they release it.

## Leases in a store

The store keeps one record for each election, which names the leader and has a time to live, the
``ttl``. The leader keeps renewing the record, and counts its lease from just *before* it sent the
last renewal. For example, if a renewal with ``ttl=10`` is sent at 12:00:00 and arrives a second
later, the store keeps the record until 12:00:11, but the leader relies on it only until 12:00:10 at
the latest. So ``lease.valid()`` turns false before the store lets anybody else lead, even if the
store no longer answers. This relies on the leader's clock, which must run at most 2% slower than
the store's. See ``otpy.Lease.valid`` for a pause that stops it.

## Choosing a ttl

In an SQL database, the shortest ``ttl`` is one second, while some other stores, such as Consul,
have a higher minimum. With ``ttl=1``, another node takes over in about a second, whether the leader
was killed, frozen or cut off. In return, a healthy leader loses its term whenever a call holds the
GIL, or the database stops answering, for most of a second. A short lease also leaves less time for
the old leader's last commit to finish, so use it only with the fence or a fencing token.

If your leader should instead keep its term through a restart of the database, choose a ``ttl`` well
above the time of that restart. Django's ``DatabaseElection`` takes ``ttl=`` too, and ``otpy lead``
takes ``--ttl``.

A job can also starve the renewals of its own lease. It then loses its term in every tick, and the
fence raises ``LeaseLost`` instead of committing. If one call holds the GIL for seconds, as some C
extensions do, choose a ``ttl`` well above the time of that call. If the job takes all connections
of a pooler, give the election the database's own URL in place of the pooler's. Passing that URL as
``direct=`` is not enough, because renewals do not use it.

## Checking the token yourself

Where the fence does not apply, keep the highest ``lease.token`` in a row, and update that
row first in each transaction. A leader that freezes then keeps the row locked, so have the database
end idle transactions. In PostgreSQL, set ``idle_in_transaction_session_timeout``. In MySQL, send
``SET SESSION wait_timeout = 10`` instead. MySQL then also closes the connection while it is idle in
your pool, so create SQLAlchemy's engine with ``pool_pre_ping=True``.

## Servers and credentials

These rules apply when otpy connects to a store:

- If a host name has several addresses, each address counts as a server, and otpy tries the next
  when one fails. While DNS is slow or unavailable, otpy uses the last known addresses.
- You can give an access token or etcd's password as a ``Path`` or a function. otpy then reads the
  value again whenever the server refuses it, and reads a token every 50 seconds as well. Your
  function must return within a third of the ``ttl``.
- TLS files are read again when they change. The private key must not have a password.
- A newline or byte-order mark around a URL or token is ignored.
- ``HTTPS_PROXY``, redirects, ``Retry-After``, kubeconfig files and their exec plugins are not
  supported. To reach a managed Kubernetes cluster from outside, pass a function as ``token``.

If you pass a function in place of a URL, whether to an election, as ``ledger=`` or as ``cluster=``,
otpy calls it on a background thread whenever it connects. If the function raises or hangs, the
store counts as unreachable. Every URL that the function returns must lead to the same database.
Define the function once and pass it everywhere, because different functions do not share their
connections.

## Read-only databases

During a switchover, a pooler may lead to a standby that lags behind. otpy therefore checks in each
transaction that the database accepts writes, which takes no additional round trip. This applies to
durable servers, elections, cron's ledger and the table of nodes, also when they use Django's
``DATABASES``. A read-only database counts as unavailable. For example, a durable server that is in
memory still answers reads, but no other durable server can start. Everything resumes by itself when
the pooler leads to a primary again, or when the standby is promoted.

In the meantime, otpy's errors say "the session is read-only", and the standby's log shows each
refusal as "transaction read-write mode must be set before any query".

## Tables on Supabase

When a node, an election, ``Cron`` or a horde first connects to PostgreSQL, otpy checks whether
``anon`` or ``authenticated``, the roles of Supabase's public API, can use any of its tables or
sequences in that schema. It revokes each grant that reaches them, including grants on columns, to
``PUBLIC``, and to a role of which they are members. It never touches your own tables, or a table
with row-level security. Commands such as ``otpy ls`` revoke nothing.

If a table stays open, for example because another role owns it, the start fails, and the error has
the statements for an administrator. A horde's start therefore waits a few seconds at most for its
first connection. If the database is down at the start, otpy makes the check as soon as it connects,
and reports a problem instead of using an open table.
"""

from importlib import import_module
from typing import TYPE_CHECKING

from otpy._system.frozen_time import dir_hidden_from_freezes
from otpy.election._behaviour import Election, Leader, call, leader, lease, resign
from otpy.election._consul import Consul
from otpy.election._elector import LeaderChanged
from otpy.election._etcd import Etcd
from otpy.election._fence.api import fence
from otpy.election._in_database import in_database
from otpy.election._kubernetes import KubernetesLease
from otpy.election._memory import Memory, MemoryServer
from otpy.election._mysql import MySQL
from otpy.election._names import Pg
from otpy.election._once import once
from otpy.election._postgres import Postgres
from otpy.election._redis import Redis
from otpy.election.store import StoreElection
from otpy.global_._base_lease import Lease
from otpy.terms.errors import LeaseLost

# Elections in the folder of another subject, which is imported when they are first used.
_ELSEWHERE = {"BeamGlobal": "otpy.beam._election"}

if TYPE_CHECKING:
    from otpy.beam._election import BeamGlobal
else:

    def __getattr__(name):
        if name in _ELSEWHERE:
            return getattr(import_module(_ELSEWHERE[name]), name)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


__all__ = [
    "BeamGlobal",
    "Consul",
    "Election",
    "Etcd",
    "KubernetesLease",
    "Leader",
    "LeaderChanged",
    "Lease",
    "LeaseLost",
    "Memory",
    "MemoryServer",
    "MySQL",
    "Pg",
    "Postgres",
    "Redis",
    "StoreElection",
    "call",
    "fence",
    "in_database",
    "leader",
    "lease",
    "once",
    "resign",
]
__dir__ = dir_hidden_from_freezes(__all__)  # ``dir()`` lists only the public names
