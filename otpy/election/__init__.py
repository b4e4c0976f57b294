"""Elections, which choose one process among several nodes to do a job.

Give an election, such as ``Postgres`` or ``Etcd``, to any child with
``supervisor.child_spec(child, election=...)``, or to a subclass of ``Leader``. The processes that
compete are the *candidates*, the winner is the *leader*, and the time for which it leads is its
*term*. Either your nodes decide among themselves, or an outside *store* does, such as your
database.

## A child with an election

otpy starts a child with ``election=`` when its node is elected, and stops it when the term ends.
The children that follow an elected child in your list start without waiting for it, because it may
never run on their node.

At the end of the term, a coroutine is cancelled. A plain function ends the next time it waits in
one of otpy's functions, such as ``process.sleep``. If the child ends by itself, so does the term,
and the supervisor applies the child's ``restart`` and ``backoff`` as usual.

If the child is a server, ``election.call`` reaches it from any connected node. The pid that the
supervisor lists belongs to a proxy, which forwards only calls and casts. For other messages, give
the receiver a ``Global`` name.

## What ends with a term

otpy ends every process that was started **with a link** during the term, along with the linked
processes that these have started in turn. This applies to a ``Leader``, a child with ``election=``,
a child of a horde, and anything that was started under a cluster-wide name. Processes that a
``Leader`` starts in ``init`` belong to no term, and live on.

After a resignation, a crash or a graceful stop, the successor waits until the code of the term's
processes has stopped, but not forever. Once the leader has ended, the remaining code gets 5 seconds
(the node's option ``orphan_grace``). Then the successor starts even if the old code still runs, so
give long jobs more time. A child that its supervisor stops first gets the rest of its ``shutdown``
time. If that is infinite, it gets the rest of the program's time to stop, or else 5 seconds. The
successor always waits for the OS process of isolated code.

When a leader loses its term involuntarily, as in a split, the successor cannot wait for it. The old
leader gets no more ticks, and a ``Leader`` runs ``surrendered`` as soon as its current callback has
returned. Other blocking code of the term is interrupted within a second, but not while it is inside
a library's call or cleans up. If that would do harm, check ``lease.valid()`` before each step.

otpy does not stop the threads, asyncio tasks and asyncio timers that your code starts, so stop them
yourself, for example in a ``finally`` block. otpy tries to name such leftovers in a warning. For a
thread it can only guess, so the warning may name a thread of other code that began during the term.

A leader that stops or crashes gives its lease back as soon as its code has finished. After
``kill -9``, the loss of a host, or an exit without stopping the node, the other candidates have to
wait until the lease expires.

## While a program stops

A supervision tree that is about to stop takes over no leadership, so that in a deploy the job
passes straight to a program that stays. Likewise, ``Cron`` leaves new runs to the other nodes. If
there is no other node, these runs count as missed, as if the program had been down.

This rule applies from the stop signal on, or once the tree's supervisor begins to stop, or you call
``Node.drain()``. Under WSGI servers other than gunicorn, it applies only once the worker has
finished its requests.

A job that the tree already leads goes on, and a singleton that you add with ``start_child`` starts
if its name is free. Locks, ``election.once`` and ``global_.register_name`` are not affected.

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
last renewal. So ``lease.valid()`` turns false before the store lets anybody else lead, even if the
store no longer answers. This relies on the leader's clock, which must run at most 2% slower than
the store's. See ``otpy.Lease.valid`` for a pause that stops it.

If the record is deleted or the store loses data, two processes may lead for up to a ``ttl``. In
PostgreSQL, etcd, Consul and Kubernetes, tokens may then begin again with smaller numbers, which the
candidates log. If you check tokens yourself, reset the highest one that you have recorded.

## Choosing a ttl

In an SQL database, the shortest ``ttl`` is one second, while some other stores, such as Consul,
have a higher minimum. With ``ttl=1``, another node takes over in about a second, whether the leader
was killed, frozen or cut off. In return, a healthy leader loses its term whenever a call holds the
GIL, or the database stops answering, for most of a second. A short lease also leaves less time for
the old leader's last commit to finish, so use it only with the fence or a fencing token.

Choose a ``ttl`` well above the time of a restart of the database, or of a call that holds the GIL,
if your leader should keep its term through these.

## Checking the token yourself

Where the fence does not apply, keep the highest ``lease.token`` in a row, and update that
row first in each transaction. A leader that freezes then keeps the row locked, so have the database
end idle transactions. In PostgreSQL, set ``idle_in_transaction_session_timeout``. In MySQL, send
``SET SESSION wait_timeout = 10`` instead. MySQL then also closes the connection while it is idle in
your pool, so create SQLAlchemy's engine with ``pool_pre_ping=True``.

## Servers and credentials

- If a host name has several addresses, each address counts as a server, and otpy tries the next
  when one fails. While DNS is slow or unavailable, otpy uses the last known addresses.
- You can give an access token or etcd's password as a ``Path`` or a function. otpy then reads the
  value again whenever the server refuses it, and reads a token every 50 seconds as well. Your
  function must return within a third of the ``ttl``.
- TLS files are read again when they change. The private key must not have a password.
- ``HTTPS_PROXY``, redirects, ``Retry-After``, kubeconfig files and their exec plugins are not
  supported. To reach a managed Kubernetes cluster from outside, pass a function as ``token``.

If you pass a function in place of a URL, whether to an election, as ``ledger=`` or as ``cluster=``,
otpy calls it on a background thread whenever it connects. If the function raises or hangs, the
store counts as unreachable. Every URL that the function returns must lead to the same database.

## Read-only databases

A read-only database, such as a standby during a switchover, counts as unavailable for durable
servers, elections, cron's ledger and the table of nodes. A durable server that is in memory still
answers reads, but no other can start. Until the database accepts writes again, otpy's errors say
"the session is read-only", and the standby logs "transaction read-write mode must be set before any
query".

## Tables on Supabase

At its first connection to PostgreSQL, otpy revokes each grant through which ``anon`` or
``authenticated`` can use its tables or sequences, including grants to ``PUBLIC``. It never touches
your own tables, or a table with row-level security. If a table stays open, the start fails with the
statements for an administrator. If the database was down at the start, the node reports a problem
instead, and does not use the table.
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

if TYPE_CHECKING:
    from otpy.beam._election import BeamGlobal
else:

    def __getattr__(name):
        if name == "BeamGlobal":  # it is imported late, because it belongs to another subject
            return import_module("otpy.beam._election").BeamGlobal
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
