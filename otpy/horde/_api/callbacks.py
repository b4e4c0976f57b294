"""The optional methods that a horde calls on a server, for the reference of ``otpy.horde``.

This module only documents them. ``GenServer`` cannot have defaults for these methods, because a
horde treats a class differently as soon as the class has one of them.
"""

from typing import Any


def hand_off(self: Any, state: Any) -> Any:
    """Return what the next process should get when this server moves to another node.

    The next process gets the result from ``horde.handed_over`` in its ``init``. The result must be
    a sendable value. The method may block or be ``async def``. For example, this server passes its
    items on, but opens a new connection on each node::

        def init(self, user):
            return Ok(Session(connect(), horde.handed_over(default=[])))

        def hand_off(self, session):
            return session.items

    The server of a key needs this method only if a part of its state cannot be sent, because by
    default its whole state moves. In a durable server, the result is also what the horde saves.

    A child of ``horde.dynamic_supervisor.start_child`` keeps nothing unless it has this method. Its
    state is lost, and the loss is logged, if ``hand_off`` fails, if the child or its node runs out
    of time to stop, if the node is killed or loses the ``quorum`` for long, or if no other node is
    left.
    """


def handle_alarm(self: Any, state: Any) -> Any:
    """Do the work of a durable server when the time that it gave to ``horde.set_alarm`` has come.

    Change the state in place and return None, or return ``NoReply(new_state)`` or ``Stop(reason)``.
    The method may be ``async def``.

    The horde calls this method at least once, even if all nodes were down when the alarm was due,
    so make it safe to repeat. ``horde.set_alarm`` describes the retries.
    """


def load_state(self: Any, key: Any) -> tuple[Any, int] | None:
    """Read the state of ``key`` from your own database, where ``save_state`` has written it.

    Return ``(state, version)`` as ``save_state`` last got them, or None if the key is new. The
    horde calls this method when it starts the server, and after a failed save.

    Define these two methods if your own table must be the only copy of the state. If you only want
    to read the data with SQL, add a ``horde.Row`` instead. In this example, ``execute`` stands for
    a function of yours that commits a statement and returns its rows::

        import json
        from dataclasses import dataclass

        from otpy import GenServer, Ok, gen_server

        TABLE = "CREATE TABLE carts (name TEXT PRIMARY KEY, items TEXT, version INTEGER)"

        @dataclass
        class Contents:
            items: list[str]

        class Cart(GenServer):
            def init(self, user):
                return Ok(Contents([]))

            @gen_server.request
            def add(self, cart, items):
                cart.items += items
                return list(cart.items)

            def load_state(self, user):  # (state, version), or None for a new key
                rows = execute("SELECT items, version FROM carts WHERE name = ?", user)
                return (Contents(json.loads(rows[0][0])), rows[0][1]) if rows else None

            def save_state(self, user, cart, version):  # False unless the row has version - 1
                statement = '''
                    INSERT INTO carts VALUES (?, ?, ?)
                    ON CONFLICT (name) DO UPDATE
                    SET items = excluded.items, version = excluded.version
                    WHERE carts.version = excluded.version - 1
                    RETURNING version'''
                return bool(execute(statement, user, json.dumps(cart.items), version))

    The version keeps two processes from overwriting each other's changes. If a network split leaves
    Ann's cart running on two nodes, both try to write the same version, and the ``WHERE`` clause
    lets only the first write through.

    The following holds for both methods:

    - They may block or be ``async def``, even in a green server. Give your queries timeouts.
    - Several of them can run at once, up to the horde's ``store_concurrency``, so take their
      connections from a pool.
    - If they call other servers of the horde, use ``horde.call`` in the method itself, and leave
      ``store_concurrency`` at its default. Otherwise they can deadlock.
    - They work only for the server of a key, so any other start of the class fails. To run it
      without a horde in a test, use ``monkeypatch.setattr(Cart, "save_state", None)``.
    """


def save_state(self: Any, key: Any, state: Any, version: int) -> bool:
    """Write the state of ``key`` to your own database, instead of the horde's ``store``.

    ``version`` is 1 for the first save, and grows by one with each save. Write the state and the
    version only if the row has ``version - 1`` or does not exist yet, and return True. Otherwise
    return False. ``load_state`` has an example.

    By default the horde calls this method after each change, and sends the reply afterwards. It
    differs from a ``store`` in these ways:

    - Alarms, saved tasks, request ids, deleting and listing are not available.
    - A reply that you send with ``gen_server.reply`` does not wait for the save.
    - With a ``save_interval``, a callback that crashes loses all changes since the last save.
    - Reads are not checked against the row. So all programs that share your table must form one
      cluster, with a ``quorum`` if a node may start during a network split. If the horde also has a
      ``store``, a read may miss the last save of a killed worker.

    **If the method raises**, roll the transaction back, because otpy calls ``load_state`` next. It
    then repeats the save, and further requests wait. As long as ``load_state`` fails too, nothing
    is given up. otpy gives the change up in these cases:

    - You raise ``otpy.StoreRefused``, which says that this state can never be saved.
    - The method has kept raising a driver's ``IntegrityError`` or ``DataError`` for a second, and a
      caller is waiting. asyncpg has another name for the former, so raise ``StoreRefused`` there.
    - The change came from a call, and the caller has timed out.
    - No caller waits for the change, and saving it has failed for five minutes in which the node
      has saved other servers.

    The server then also loses its later unsaved changes, and starts again from its saved state.
    Their callers get ``MaybeHandled``, and the log names the key.

    **To move the states into otpy's table**, give the horde ``store=``, and replace the callbacks
    with code that imports the old rows. Stop all old nodes before the first new node starts, or
    they would save the same server in two tables and lose changes::

        from otpy import NoReply, horde

        class Cart(GenServer):  # not green, because the import blocks
            def init(self, user):
                return Ok(None, continue_=user)

            def handle_continue(self, user, cart):
                if cart is None:
                    rows = execute("SELECT items FROM carts WHERE name = ?", user)
                    cart = Contents(json.loads(rows[0][0]) if rows else [])
                return NoReply(cart)

            @gen_server.request
            def add(self, cart, items):
                cart.items += items
                return list(cart.items)

        def import_all():
            for (user,) in execute("SELECT name FROM carts"):
                horde.call("carts", (Cart, user), Cart.add([]))  # only waits for the save
                horde.stop("carts", (Cart, user))  # so that not all servers run at once

        def delete_cart(user):
            execute("DELETE FROM carts WHERE name = ?", user)  # first, or the cart would return
            horde.delete("carts", (Cart, user))

    Each cart is now imported at its first request, and ``import_all`` imports the rest. When it has
    succeeded, deploy the class without the import, and drop the old table.
    """
    raise NotImplementedError


def may_move(self: Any, state: Any) -> bool:
    """Return whether the horde may move this server now in order to balance the nodes.

    ``horde.dynamic_supervisor.redistribute`` asks before it moves a child. The child stays if this
    method returns False or raises an exception, or if the child is too busy to answer. It is asked
    again after a minute at the earliest. A child cannot refuse to leave a node that stops.
    """
    raise NotImplementedError
