"""The refusal of subscriptions with stages that run on outdated nodes.

Such a consumer gets ``Closed`` in answer to its ``Subscribe``. Such a producer gets ``Cancel``
before the first demand, and answers with ``Closed``. Either way the events stay in the producer.
"""

import warnings
from functools import partial

from otpy import erpc, process
from otpy.distribution._outdated import is_outdated, refusal
from otpy.gen_stage._messages import Cancel
from otpy.runtime._current import current
from otpy.runtime.logger import logger
from otpy.runtime.node import Node
from otpy.terms.names import At
from otpy.terms.pid import Pid, Ref

LOG = logger("otpy.gen_stage")
REFUSAL_PAUSE = 5.0  # seconds until a refused consumer with "resubscribe" tries again


def refuse(node: Node, peer: str) -> tuple[str, str]:
    """Report the refusal of an outdated node on both nodes; return the reason of the end."""
    text = refusal(peer, "stages")
    line = f"{node.name} refuses a subscription: {text}"
    LOG.error("%s", line)
    erpc.cast(peer, warnings.warn, line)  # a stage does not log the end of a subscription
    return "outdated_node", text


def is_refusal(reason: object) -> bool:
    """Return whether a subscription has ended with the reason that ``refuse`` gives."""
    match reason:
        case (str("outdated_node"), str()):
            return True
        case _:
            return False


def cancel_if_outdated(node: Node, producer: Pid | At, ref: Ref) -> None:
    """Cancel a subscription that was just sent, if the producer's node is outdated.

    The version of a node is unknown until it is connected. If the subscription opens the
    connection, the consumer handles the events that were sent before the ``Cancel``.
    """
    if producer.node not in node.connections.peers:
        process.spawn(_cancel_after_connecting, producer, ref, green=True)
    else:
        _cancel(node, producer, ref)


def _cancel_after_connecting(producer: Pid | At, ref: Ref) -> None:
    node = current().node
    if (router := node.router) is not None:
        router.reach(producer.node, partial(node.delivery.put_message, process.self_pid()))
        process.receive(bool)
        _cancel(node, producer, ref)


def _cancel(node: Node, producer: Pid | At, ref: Ref) -> None:
    if is_outdated(node, producer.node):
        process.send(producer, Cancel(ref, refuse(node, producer.node)))
