"""The bots of ``existing-programs.md`` never poll twice and lose no message, with real aiogram."""

import json
import re
import signal
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from importlib.util import find_spec
from urllib.parse import urlsplit
from urllib.request import urlopen

import pytest

from tests.across.docs.telegram import serving
from tests.across.docs.terminal import PRELOAD, address_of, run_python
from tests.helpers.paths import DOCS
from tests.helpers.programs import PYTHON, TIMEOUT
from tests.helpers.terminal import Terminal
from tests.helpers.waiting import until

WITH_AIOGRAM = (*PRELOAD, "aiogram", "fastapi", "uvicorn")
USE_THE_MOCK = """
from aiogram.client.telegram import TelegramAPIServer

bot.session.api = TelegramAPIServer.from_base(os.environ["TELEGRAM_URL"])
"""
LIST_TASKS = """
@app.get("/tasks")
async def tasks_of_aiogram():
    codes = [task.get_coro().cr_code for task in asyncio.all_tasks()]
    return [code.co_name for code in codes if "aiogram" in code.co_filename]
"""


@pytest.fixture
def telegram():
    if find_spec("aiogram") is None:  # its import takes seconds, and only the programs need it
        pytest.importorskip("aiogram")
    with serving() as server:
        yield server


@pytest.fixture
def env(telegram, tmp_path, own_cluster):
    """The environment of the page's files, whose bot talks to the mock."""
    page = (DOCS / "existing-programs.md").read_text()
    files = dict(re.findall(r"```python\n# (\w+)\.py\n(.*?)```", page, re.DOTALL))
    for name, more in {"echo": USE_THE_MOCK, "worker_bot": LIST_TASKS, "isolated_bot": ""}.items():
        (tmp_path / f"{name}.py").write_text(files[name] + more)
    return own_cluster | {"TELEGRAM_URL": telegram.url}


@pytest.fixture
def two_workers(env, postgres_url):
    """``two_workers(module)`` serves that module's application twice, and returns both by name."""
    with ExitStack() as started:

        def start(module):
            command = [PYTHON, "-m", "uvicorn", f"{module}:app", "--port", "0"]
            workers = {}
            for name in "ab":
                own = env | {"BOT_TOKEN": f"1:{name}", "DATABASE_URL": postgres_url}
                worker = Terminal(command, preload=WITH_AIOGRAM, cwd=env["HOME"], env=own)
                workers[name] = started.enter_context(worker)
                started.callback(lambda one=worker: print(one.text))  # for the report of a failure
            for worker in workers.values():
                address_of(worker)
            return workers

        yield start


def tasks_of_aiogram(worker):
    with urlopen(f"{address_of(worker)}/tasks", timeout=TIMEOUT) as response:
        return json.load(response)


def deploy(telegram, workers):
    """Stop the worker that polls, in the middle of a handler, and wait for its successor."""
    leader = workers.pop(telegram.ask("before the deploy"))
    telegram.keep_busy("during the deploy")
    leader.process.terminate()
    log = leader.ends(code=-signal.SIGTERM)  # uvicorn raises the signal again when it is done
    assert "Application shutdown complete" in log
    assert "Traceback" not in log
    assert telegram.ask("after the deploy") in workers


def test_the_mock_refuses_a_second_poller_until_the_first_hangs_up():
    def poll(name, seconds):
        connection = HTTPConnection(*telegram.server_address, timeout=TIMEOUT)
        connection.request("POST", f"/bot1:{name}/getUpdates", f"timeout={seconds}")
        return closing(connection)

    with serving() as telegram:
        with poll("a", TIMEOUT):
            telegram.wait_for(lambda: telegram.polls)
            with poll("b", 0) as second, second.getresponse() as response:
                assert response.status == 409
        with poll("c", 0) as third, third.getresponse() as response:
            assert response.status == 200
    assert telegram.conflicts == ["b"]


def test_a_bot_in_the_worker_polls_once_through_outages_and_a_deploy(
    telegram, two_workers, postgres_url, database_servers
):
    postgres, database = database_servers("postgres"), urlsplit(postgres_url).path[1:]
    workers = two_workers("worker_bot")

    def outage(text):
        assert any(map(tasks_of_aiogram, workers.values()))
        postgres.sql(f"ALTER DATABASE {database} ALLOW_CONNECTIONS false")
        ending = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = %s"
        postgres.sql(ending, database)
        until(lambda: not any(map(tasks_of_aiogram, workers.values())))
        telegram.say(f"during {text}")
        postgres.sql(f"ALTER DATABASE {database} ALLOW_CONNECTIONS true")
        telegram.ask(f"after {text}")

    telegram.ask("hello")
    outage("the outage of both")
    deploy(telegram, workers)
    outage("the outage of the last one")  # so this worker has a second term
    assert telegram.conflicts == []
    assert [*telegram.answers] == telegram.texts


@pytest.mark.full_run  # each isolated task imports aiogram anew, which takes seconds
def test_an_isolated_bot_polls_once_through_a_deploy(telegram, two_workers):
    deploy(telegram, two_workers("isolated_bot"))
    assert telegram.conflicts == []
    assert [*telegram.answers] == telegram.texts


SHORT_TERMS = """
import asyncio

import pytest

from worker_bot import dp, poll, tasks_of_aiogram

async def main():
    for steps in range(8):  # from before the first line of poll until its first request
        term = asyncio.create_task(poll())
        for _ in range(steps):
            await asyncio.sleep(0)
        term.cancel()
        with pytest.raises(asyncio.CancelledError):
            await term
        assert await tasks_of_aiogram() == [], steps

    @dp.startup()
    async def fail():
        raise LookupError

    with pytest.raises(LookupError):
        await poll()

asyncio.run(main())
"""


def test_a_bot_in_the_worker_can_be_cancelled_or_fail_before_it_polls(env):
    env |= {"BOT_TOKEN": "1:a", "DATABASE_URL": "sqlite:///bot.db"}
    run_python("-c", SHORT_TERMS, env=env, preload=WITH_AIOGRAM)
