"""An asyncio task that outlives the crash of its async server gets one warning for each class.

The stop of a node names the tasks that it has to cancel.
"""

import asyncio
import re
from contextlib import suppress

import pytest

from otpy import (
    CallExit,
    GenServer,
    GenStatem,
    Node,
    Ok,
    aio,
    asgi,
    gen_server,
    gen_statem,
    horde,
    process,
    supervisor,
    task,
)
from otpy._runtime import tasks
from otpy.testing import eventually
from tests.helpers.logs import warnings_in

READERS = []


@pytest.fixture(autouse=True)
def _cancel_readers():
    yield
    while READERS:
        reader = READERS.pop()
        if not reader.get_loop().is_closed():
            reader.get_loop().call_soon_threadsafe(reader.cancel)


async def read():
    await asyncio.Event().wait()


def begin_reading():
    READERS.append(asyncio.create_task(read()))
    return READERS[-1]


class Crashing(GenServer):
    async def handle_call(self, request, from_, state):
        raise ConnectionError


class Feed(Crashing):
    async def init(self, arg):
        self.reader = begin_reading()
        return Ok(None)


class LastFeed(Feed):
    """Crashes after the others, so that its warning shows that they have been examined."""


def crash(cls):
    with pytest.raises(CallExit):
        gen_server.call(gen_server.start(cls, None), "crash")


def classes_with_warnings(caplog):
    crash(LastFeed)
    eventually(lambda: any("LastFeed" in text for text in warnings_in(caplog)), 60)
    names = [text.partition(" ")[0].rpartition(".")[2] for text in warnings_in(caplog)]
    return [name for name in names if name != "LastFeed"]


def test_a_class_gets_one_warning_and_its_tasks_go_on(node, caplog):
    for _ in range(3):
        crash(Feed)
    assert classes_with_warnings(caplog) == ["Feed"]
    text = warnings_in(caplog)[0]
    assert all(words in text for words in ("the task read", "task.start_link", "shares"))
    assert not any(reader.done() or reader.cancelling() for reader in READERS)


def test_a_kill_is_a_crash_too(node, caplog):
    process.exit(gen_server.start(Feed, None), "kill")
    eventually(lambda: warnings_in(caplog), 60)
    assert classes_with_warnings(caplog) == ["Feed"]


def test_a_failed_init_a_state_machine_and_a_key_are_warned_too(node, caplog):
    class Failing(Feed):
        async def init(self, arg):
            begin_reading()
            raise ConnectionError

    class Door(GenStatem, callback_mode="handle_event_function"):
        async def init(self, arg):
            begin_reading()
            return gen_statem.Ok("open", None)

        def handle_event(self, event, content, state, data):
            raise ConnectionError

    tree = supervisor.start_link([horde.child_spec(name="feeds")])
    for fail in (
        lambda: gen_server.start(Failing, None),
        lambda: gen_statem.call(gen_statem.start(Door, None), "crash"),
        lambda: horde.call("feeds", (Feed, 1), "crash"),
    ):
        with pytest.raises(Exception, match="ConnectionError"):
            fail()
    eventually(lambda: len(warnings_in(caplog)) == 3, 60)
    assert sorted(classes_with_warnings(caplog)) == ["Door", "Failing", "Feed"]
    supervisor.stop(tree)


def test_the_loop_of_the_program_is_searched_too(caplog):
    async def main():
        async with asgi.running([]):
            pid = await aio.gen_server.start(Feed, None)
            with pytest.raises(CallExit):
                await aio.call(pid, "crash")
            return await aio.blocking(eventually, lambda: warnings_in(caplog), 60)

    (text,) = asyncio.run(main())
    assert text.startswith(f"{__name__}.Feed has crashed")


def test_correct_servers_get_no_warning(node, caplog):
    class Linked(Crashing):
        async def init(self, arg):
            task.start_link(read)
            return Ok(None)

    class Unlinked(Crashing):
        async def init(self, arg):
            unlinked.append(task.start(read))
            return Ok(None)

    class Cancelling(Feed):
        def terminate(self, reason, state):
            self.reader.cancel()

    class SlowToCancel(Cancelling):
        async def init(self, arg):
            async def clean_up_slowly():
                try:
                    await read()
                finally:
                    await read()

            self.reader = asyncio.create_task(clean_up_slowly())
            READERS.append(self.reader)
            await asyncio.sleep(0)
            return Ok(None)

    class Grouped(GenServer):
        async def handle_call(self, request, from_, state):
            async with asyncio.TaskGroup() as group:
                group.create_task(read())
                raise ConnectionError

    class Finished(Crashing):
        async def init(self, arg):
            await asyncio.create_task(asyncio.sleep(0))
            asyncio.get_running_loop().call_later(3600, print)  # a timer, as pools have them
            return Ok(None)

    unlinked = []
    bystander = gen_server.start(Feed, None)
    gen_server.stop(gen_server.start(Feed, None))
    for cls in (Linked, Unlinked, Cancelling, SlowToCancel, Grouped, Finished):
        crash(cls)
    assert classes_with_warnings(caplog) == []
    gen_server.stop(bystander)
    process.exit(unlinked[0], "shutdown")


def test_many_crashes_share_a_search(node, caplog, monkeypatch):
    searches, search = [], tasks.tasks_and_creators
    monkeypatch.setattr(tasks, "tasks_and_creators", lambda: searches.append(1) or search())
    for pid in [gen_server.start(Feed, None) for _ in range(200)]:
        process.exit(pid, "kill")
    assert classes_with_warnings(caplog) == ["Feed"]
    assert len(searches) < 20


async def stubborn():
    with suppress(asyncio.CancelledError):
        await asyncio.Event().wait()
    await asyncio.Event().wait()


class ClosingFeed(Feed, terminate_on_shutdown=True):
    def terminate(self, reason, state):
        self.reader.cancel()


@pytest.mark.parametrize(
    ("start", "named"),
    [
        (lambda: supervisor.stop(supervisor.start_link([Feed])), "now: the task read. "),
        (lambda: process.spawn(stubborn), "the process that runs .*stubborn"),
        (lambda: supervisor.stop(supervisor.start_link([ClosingFeed])), None),
    ],
)
def test_the_stop_of_a_node_names_the_tasks_that_it_cancels(caplog, start, named):
    node = Node("feeds@127.0.0.1").start()
    with node.attached():
        start()
        asyncio.run_coroutine_threadsafe(asyncio.sleep(0), node.loop).result()  # it has begun
    node.stop(0.2 if named else 60)
    warnings = [text for text in warnings_in(caplog) if "cancels them" in text]
    assert len(warnings) == bool(named)
    assert all(re.search(f"{named}.*close the client in terminate", text) for text in warnings)
