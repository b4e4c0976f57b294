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

    A server that you reach with ``horde.call`` needs this method only if a part of its state cannot
    be sent, because by default its whole state moves. Without the method, such a server does not
    start. In a durable server, the result is also what the horde saves.

    A child of ``horde.dynamic_supervisor.start_child`` keeps nothing unless it has this method. The
    horde suspends the child before the call, and keeps the result until an ``init`` has succeeded,
    even through further moves. The state is lost, and the loss is logged, in these cases:

    - ``hand_off`` raises an exception, or its result cannot be sent.
    - The child stays busy for too long. It gets its ``shutdown`` time, but at least five seconds,
      or the horde's ``hand_off_timeout`` if you have set one.
    - The node runs out of time to stop.
    - No other node is left to take the child.
    - The child's node lacks the horde's ``quorum`` until another node has taken the child over.

    Nothing is handed over when a node is killed.
    """


def handle_alarm(self: Any, state: Any) -> Any:
    """Do the work of a durable server when the time that it gave to ``horde.set_alarm`` has come.

    Change the state in place and return None, or return ``NoReply(new_state)`` or ``Stop(reason)``.
    The method may be ``async def``.

    The horde calls this method at least once, even if the server was idle or all nodes were down
    when the alarm was due. If the method raises an exception or its node dies, its changes to the
    state are undone, and it runs again after a growing pause. So make it safe to repeat. The node
    reports an alarm that keeps failing as ``horde_alarms``.
    """


def load_state(self: Any, key: Any) -> tuple[Any, int] | None:
    """Read the state of ``key`` from your own database, where ``save_state`` has written it.

    Return ``(state, version)`` as ``save_state`` last got them, or None if the key is new. The
    horde calls this method when it starts the server. It also calls it after a failed save, to find
    out whether the database is up and whether the row was written after all.

    Give your class ``load_state`` and ``save_state`` if your own table must be the only copy of the
    state. If you only want to read the data with SQL, add a ``horde.Row`` instead, which works
    together with alarms, saved tasks and request ids.

    In this example, ``execute`` stands for a function of yours that commits a statement and returns
    its rows::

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

    You call the server as usual, with ``horde.call("carts", (Cart, "ann"), Cart.add(["tea"]))``.
    When the horde starts the server, it calls ``load_state`` with the key ``"ann"``. After each
    change it calls ``save_state``, and only then sends the reply.

    The version keeps two processes from overwriting each other's changes. Suppose that a network
    split leaves Ann's cart running on two nodes, both at version 4. Each process tries to write
    version 5, but the ``WHERE`` clause lets only the first write through. The second ``save_state``
    returns ``False``, which tells otpy that this process is out of date.

    The following holds for both ``load_state`` and ``save_state``:

    - They may block or be ``async def``, even in a green server.
    - Several of them can run at once, so take their connections from a pool.
    - They apply only to servers that you reach with ``horde.call`` or ``horde.cast``. Any other
      start of a class with ``save_state`` fails, because nothing would be saved. To run the class
      without a horde in a test, use ``monkeypatch.setattr(Cart, "save_state", None)``.
    - A node normally runs 16 of these callbacks at a time, and the others wait their turn. The
      option ``store_concurrency`` of ``horde.child_spec`` changes that number. If your class has
      its own ``start_link`` with a ``timeout``, the wait for a turn to load counts towards it.
    - Callbacks that wait for other servers of the horde can deadlock, because those servers may
      need a turn, too. otpy prevents this only if you use ``horde.call`` in the callback itself and
      have not set ``store_concurrency``. It cannot see a call that goes to a pid or through another
      process.
    - The node reports a callback that hangs as ``horde_store_slow``. Give your queries timeouts.
    """


def save_state(self: Any, key: Any, state: Any, version: int) -> bool:
    """Write the state of ``key`` to your own database, instead of the horde's ``store``.

    ``version`` is 1 for the first save, and grows by one with each save. Write the state and the
    version only if the row has ``version - 1`` or does not exist yet, and return True. Otherwise
    return False, which tells otpy that another process has saved this key. The class also needs
    ``load_state``, whose description has an example, and the rules that apply to both methods.

    By default the horde calls this method after each change, and sends the reply afterwards. If
    calls arrive faster than you can save, it skips the calls whose callers have timed out. The
    options ``share_saves`` and ``save_interval`` of ``horde.child_spec`` make saves less frequent.

    **Differences from a store**

    - Alarms, saved tasks, request ids, deleting and listing all need otpy's own table, so they are
      not available.
    - If the horde also has a ``store``, a reply may miss the last save of a killed worker. See
      ``takeover_after`` in ``horde.child_spec``.
    - A reply that you send with ``gen_server.reply`` does not wait for the save.
    - With a ``save_interval``, a callback that crashes loses all changes since the last save.
    - All programs that share your table must form one cluster. If a node may start during a network
      split, the horde also needs a ``quorum``. Otherwise the new node runs servers although the two
      sides do not know of each other. After a failed save, either side may then mistake the other's
      write for its own, and lose changes that it has confirmed to callers.

    **When the method raises an exception**

    A save may fail because the database is down, and then otpy should try again. It may also fail
    because the database will never accept this state, and then trying again would block the server
    forever. Always roll a failed transaction back, because otpy calls ``load_state`` next to see
    whether the database is up.

    otpy either repeats the save or gives the change up. Giving a change up loses it, together with
    the server's later unsaved changes, such as the rest of a batch under ``share_saves=True``.
    Their callers get ``MaybeHandled``, and the server starts again from its saved state. Requests
    that the old process had not begun go to the new process. The log names the key.

    After ``otpy.StoreRefused``, otpy gives the change up at once. So raise it only for a state that
    can never be saved, such as a cart that is too long for its column. Where you can, check the
    rule in the request method before you change the state, so that the caller gets a clear error.

    After any other exception otpy repeats the save, and further requests wait meanwhile unless the
    horde has a ``save_interval``. As long as ``load_state`` fails too, otpy gives nothing up,
    because the database may just be down. If ``load_state`` works, otpy gives the change up in
    these cases:

    - The change came from a call, and the caller has timed out.
    - The change came from a cast, or its caller already has the reply, and saving it has failed for
      five minutes in which the node has saved other servers.
    - The method has kept raising ``IntegrityError`` or ``DataError`` for a second, and a caller is
      waiting for that save or is queued behind it. otpy recognizes any class with one of these two
      names, and its subclasses.

    The last case requires a waiting caller because even such an error can pass. For example, a
    foreign key may refer to a row that another transaction has yet to commit, so otpy keeps trying
    after a cast. Any later call to the server ends these attempts, even a call that only reads, and
    so does ``horde.stop``. otpy then tries once more, and gives the change up if that fails. If a
    change must outlast such callers, catch the driver's error and raise an exception of your own.
    With a ``save_interval`` no caller waits for a save, so these two errors count like any other.

    ``IntegrityError`` and ``DataError`` are the names that Python's database API (PEP 249) gives to
    a violated constraint and to a value that does not fit its column. So you need not catch the
    errors of sqlite3, psycopg, PyMySQL, Django or SQLAlchemy.

    asyncpg has a ``DataError``, but calls a violated constraint
    ``IntegrityConstraintViolationError``, which otpy does not recognize. Catch that error and raise
    ``StoreRefused`` if the constraint can never hold.

    A save may raise although it has written the row, for example if the connection breaks during
    the commit. The caller then gets its reply if all nodes were reachable, and ``MaybeHandled``
    otherwise.

    **During an outage**

    A server keeps up to 200 unsaved changes, or fewer if they are large. Further requests, ticks
    and messages wait.

    If the state is not a sendable value, the server keeps only one unsaved change, which cannot
    move to another node. The changes of ticks and messages then always share a save.

    **Moving from callbacks to the store**

    If you later need alarms or saved tasks, you can move the states into otpy's table. **Stop all
    old nodes before the first new node starts.** In a rolling deploy or a rollback, old and new
    code would save the same server in two different tables, and you would lose changes.

    In the new release, give the horde ``store=`` without ``save_interval``, and replace the
    callbacks with code that imports the old rows. This example continues that of ``load_state``.
    The state None marks a cart that has not been imported yet::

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

    Each cart is now imported at its first request. To import the carts that nobody asks for, run
    ``import_all`` on one node, and run it again if it raises an exception. Your application can
    serve requests meanwhile.

    Afterwards, deploy the class without the import, and drop the old table. Until then, delete a
    cart from both tables, as ``delete_cart`` does.
    """
    raise NotImplementedError


def may_move(self: Any, state: Any) -> bool:
    """Return whether the horde may move this server now in order to balance the nodes.

    ``horde.dynamic_supervisor.redistribute`` asks before it moves a child. The child stays if this
    method returns False or raises an exception, or if the child is too busy to answer. It is asked
    again after a minute at the earliest. A child cannot refuse to leave a node that stops.
    """
    raise NotImplementedError
