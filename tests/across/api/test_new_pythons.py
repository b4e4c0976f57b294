"""Lazy annotations, inherited contexts and other recent features in a user's program."""

import re
import subprocess
import sys
import textwrap
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import pykka
import pytest

import otpy
from otpy import Cron, ReceiveTimeout, cron, process, pykka_child, supervisor
from otpy.beam import tagged
from otpy.beam._typed_requests import wanted_by
from otpy.tools.run.target import _is_maker
from tests.helpers.logs import without_watchdog


@pytest.mark.otpy_leaves_processes
def test_annotations_may_name_what_only_the_type_checker_imports(node):
    @tagged("get")
    @dataclass
    class Get:
        key: str

    class Actor(pykka.ThreadingActor):
        def __init__(self, price: Unknown | None = None):  # noqa: F821
            super().__init__()

    def report(kind: str, slot: Unknown) -> None: ...  # noqa: F821
    def children() -> Unknown: ...  # noqa: F821
    def handle_call(self, request: Get, from_: Unknown, state): ...  # noqa: F821

    crontab = [("0 9 * * *", partial(report, "daily"), {"name": "report"})]
    jobs = (Cron, {"crontab": crontab, "ledger": cron.MemoryLedger()})
    supervisor.stop(supervisor.start_link([jobs, pykka_child(Actor)], strategy="one_for_one"))
    assert _is_maker(children)
    assert wanted_by(handle_call) is Get


def test_only_otpys_own_functions_are_given_to_inspect_signature():
    home = Path(otpy.__file__).parent
    users = {
        str(file.relative_to(home))
        for file in home.rglob("*.py")
        if re.search(r"inspect\.signature\(|from inspect import .*signature", file.read_text())
    }
    own = {"aio/_wrap.py", "_inspection/answers.py", "_runtime/arguments.py", "testing/_cluster.py"}
    assert users <= {*own, "_runtime/signatures.py"}, "use otpy._runtime.signatures"


def test_a_timeout_names_the_types_of_a_union(node):
    with pytest.raises(ReceiveTimeout, match=r"\(int \| bytes\)"):
        process.receive(int | bytes, timeout=0)


def test_a_thread_that_inherits_the_context_of_a_task_is_a_process_of_its_own():
    source = """
        import asyncio, threading
        from otpy import WouldBlockLoop, agent, aio, self_pid, task

        async def main():
            async with aio.attached() as me:
                server, seen = await aio.agent.start(lambda: 7), []

                async def on_a_loop():
                    seen.append(self_pid())

                for work in (
                    lambda: seen.append(agent.get(server, int) and self_pid()),
                    lambda: asyncio.run(on_a_loop()),
                ):
                    thread = threading.Thread(target=work)
                    thread.start()
                    await aio.blocking(thread.join)
                assert len(seen) == 2 and me not in seen, seen
                assert await asyncio.to_thread(self_pid) == me

        asyncio.run(main())
    """
    command = [sys.executable, "-X", "thread_inherit_context=1", "-c", textwrap.dedent(source)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert (done.returncode, without_watchdog(done.stderr)) == (0, "")
