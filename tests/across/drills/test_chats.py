"""Two web workers on PostgreSQL finish their chats' turns, through deploys and closed streams."""

import re
import signal
from collections import Counter
from contextlib import ExitStack
from functools import partial
from urllib.request import urlopen
from uuid import uuid4

import pytest

from tests.across.docs.terminal import PRELOAD, address_of, request
from tests.across.drills.programs import alone
from tests.helpers.programs import PYTHON, TIMEOUT
from tests.helpers.terminal import Terminal
from tests.helpers.waiting import until

CLIENTS = 20


@pytest.fixture
def start(tmp_path, database_servers):
    """``start()`` starts a worker with the deadline of the example, which is 25 seconds."""
    postgres, database = database_servers("postgres"), f"chats_{uuid4().hex}"
    postgres.sql(f"CREATE DATABASE {database}")
    env = alone(tmp_path, LLM_CHAT_STORE=postgres.url(database=database))
    command = [PYTHON, "-m", "uvicorn", "tests.across.drills.chats:app", "--port", "0"]
    with ExitStack() as started:

        def start():
            preload = (*PRELOAD, "fastapi", "uvicorn")
            worker = Terminal([*command, "--no-access-log"], preload=preload, cwd=tmp_path, env=env)
            address_of(started.enter_context(worker))
            return worker

        yield start
    postgres.sql(f"DROP DATABASE {database} WITH (FORCE)")


def await_pair(workers):
    until(lambda: all(request(worker, "/members") == 2 for worker in workers))


def begun_at(*workers):
    return Counter(re.findall(r"turn of (\w+) begins", "".join(one.text for one in workers)))


@pytest.mark.timeout(1200)
@pytest.mark.parametrize("deploys", [1, pytest.param(20, marks=pytest.mark.long, id="long")])
def test_no_turn_begins_again_in_a_deploy(start, deploys):
    """Each deploy stops the older worker just after a turn has begun there, and replaces it."""
    workers, chats, running = [start(), start()], [], 0

    def ask(worker):
        chats.append(chat := f"chat{len(chats)}")
        request(worker, f"/chats/{chat}", question=chat)
        return chat

    def has_begun(chat):
        return chat in begun_at(*workers)

    def is_done(worker, chat):
        return request(worker, f"/turns/{chat}")[0]["status"] == "done"

    for _ in range(deploys):
        old, other = workers[-2:]
        await_pair([old, other])
        while True:
            chat = ask(other)
            until(partial(has_begun, chat))
            if chat in begun_at(old):
                break
        running += sum(not is_done(other, one) for one in begun_at(old))
        old.process.terminate()
        old.prints("Waiting for application shutdown")
        for _ in range(4):  # these turns begin on the other worker, now or after the handover
            ask(other)
        until(partial(is_done, other, chat))
        log = old.ends(code=-signal.SIGTERM)
        assert "Traceback" not in log
        assert "run again" not in log
        workers.append(start())
    for chat in chats:
        until(partial(is_done, workers[-1], chat))
    begun = begun_at(*workers)
    again = sum(begun.values()) - len(chats)
    print(f"\n{deploys} deploys: {len(chats)} turns, {running} met a stop, {again} began again")
    assert begun == Counter(chats)


def test_no_answer_is_lost_when_its_client_leaves(start):
    workers = [start(), start()]
    await_pair(workers)
    chats = [f"chat{number}" for number in range(CLIENTS)]
    for number, chat in enumerate(chats):
        worker = workers[number % 2]
        with urlopen(f"{address_of(worker)}/stream/{chat}", timeout=TIMEOUT) as stream:
            assert stream.readline() == b"first word\n"
        worker.prints(f"answer of {chat} ends")
    lost = [chat for chat in chats if request(workers[0], f"/lines/{chat}") != ["the whole answer"]]
    print(f"\n{len(lost)} of {CLIENTS} answers were not saved")
    assert lost == []
