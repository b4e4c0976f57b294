"""A ``pykka.ActorRef`` for a process of any kind, created on first use.

Nothing here makes the caller a process, so a Pykka actor that uses a reference never gets
``ProcessExit``. Nothing is added to ``pykka.ActorRegistry``.
"""

from typing import TYPE_CHECKING, Any

import pykka

from otpy._runtime._current import THREAD
from otpy._runtime.actor_refs._processes import Stand, ref_of
from otpy._runtime.actor_refs._sending import ReplyReceiver as ReplyReceiver
from otpy._runtime.actor_refs._sending import sender as sender
from otpy.terms.errors import BadArgument
from otpy.terms.names import local_key
from otpy.terms.pid import Pid
from otpy.terms.texts import shown

if TYPE_CHECKING:
    from otpy._runtime.node import Node


def actor_ref(pid: Pid | str | type, *, node: "Node | None" = None) -> "pykka.ActorRef[Any]":
    """Return a ``pykka.ActorRef`` for a process of this node, given its pid or its local name.

    ``tell`` sends a message, ``ask`` makes a call, and ``stop`` ends the process with "normal"
    after the messages that were sent before. They raise Pykka's ``ActorDeadError`` and ``Timeout``.
    You can await their futures, also after ``map`` or ``join``, without blocking the event loop.

    A name is looked up at each use, so the reference and its proxies survive a restart. While no
    process has the name, ``tell``, ``ask`` and the calls of a proxy raise ``ActorDeadError``.

    A Pykka actor that runs as a ``pykka_child`` behaves as Pykka documents it.

    A GenServer gets an ``ask`` in ``handle_call``, and a ``tell`` in ``handle_info``. Its proxy
    calls its request methods, and ``defer`` casts them. But a class with its own ``handle_call``
    gets every call there as Pykka's ``ProxyCall``, and one with its own ``handle_info`` gets every
    ``defer`` there. A proxy cannot read or set attributes. The caller gets ``CallExit`` if the
    server crashes. A process that is not a server has no proxy.

    Your own callback can pass a ``ProxyCall`` on, because on ``self`` a request method is an
    ordinary method::

        from pykka.messages import ProxyCall

        from otpy import GenServer, gen_server, process, supervisor

        class Counter(GenServer, name="counter"):
            @gen_server.request
            def add(self, numbers, number):
                numbers.append(number)
                return sum(numbers)

            def handle_info(self, message, numbers):
                match message:
                    case ProxyCall(("add",), args, kwargs):
                        self.add(numbers, *args, **kwargs)
                    case "reset":
                        numbers.clear()

        tree = supervisor.start_link([(Counter, [])])
        counter = process.actor_ref("counter")
        counter.tell("reset")
        counter.proxy().add.defer(2)
        assert counter.proxy().add(3).get() == 5
        supervisor.stop(tree)

    The process is looked for on ``node``, which defaults to the current process's node, else to the
    default node. Outside a process, as at the top level of a module, you can make a reference from
    a name before its node runs. Raises ``BadArgument``.
    """
    from otpy._runtime._default import check_node, default_node
    from otpy._runtime.actor_refs._actors import NamedRef

    if not isinstance(pid, (Pid, str, type)):
        raise BadArgument(f"actor_ref({shown(pid)}): expected a Pid or a local name")
    if node is not None:
        check_node("actor_ref", node)
    elif (me := sender()) is not None:
        node = me.node
    if not isinstance(pid, Pid):
        return NamedRef(node, local_key(pid))
    if node is None:
        implicit = THREAD.implicit
        node = implicit.node if implicit and implicit.node.is_here(pid) else default_node()
    if not node.is_here(pid):
        raise BadArgument(
            f"actor_ref({pid!r}): not a process of {node.name}; a ref is for a local process"
        )
    proc = node.procs.get(pid)
    return Stand(node, pid).actor_ref if proc is None else ref_of(proc)
