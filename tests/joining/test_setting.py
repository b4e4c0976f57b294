"""The forms of the setting, where it is read, and the forms that need no server."""

import asyncio
import os
import signal
import subprocess
import sys
import traceback
from contextlib import ExitStack

import pytest

from otpy import BadArgument, NodeError, asgi, start_node, wsgi
from otpy._distribution.start import MeshOptions, joining
from otpy.discovery import Static
from otpy.testing import eventually
from otpy.tools.cli import main
from otpy.tools.look.connecting import where_to_look
from otpy.tools.run.options import misspelt, node_arguments, parse, parse_keywords
from tests.helpers.ports import free_port
from tests.joining.databases import WAIT

URL = "postgresql://app:hunter2@127.0.0.1:1/shop"
CONFTEST = f"""
import os
from otpy import asgi

os.environ.setdefault("OTPY_CLUSTER", {URL!r})  # as load_dotenv does
with asgi.worker_node("web")() as node:
    assert node.name == f"web-{{os.getpid()}}@127.0.0.1"
os.environ["OTPY_CLUSTER"] = "none"
"""
HOSTS = {
    "otpy run": lambda: node_arguments(parse(["shop:children"], os.environ)),
    "asgi": lambda: asgi.lifespan([], node="web"),
    "wsgi": lambda: wsgi.Lifespan(print, []),
    "commands": lambda: where_to_look(None, os.environ),
}


@pytest.fixture(autouse=True)
def _own_cluster(monkeypatch, tmp_path):
    monkeypatch.setenv("OTPY_COOKIE", "the cookie of the tests of the setting")
    monkeypatch.setenv("OTPY_DIRECTORY", str(tmp_path / "nodes"))


@pytest.mark.parametrize("host", HOSTS)
@pytest.mark.parametrize(
    ("value", "remedy"),
    [
        ("", "set but empty"),
        (" \n", "set but empty"),
        ("$DATABASE_URL", "begins with postgresql://"),
        ("redis://:hunter2@127.0.0.1", "begins with postgresql://"),
        ("app:hunter2@127.0.0.1/shop", "begins with postgresql://"),
        ("postgresql:/app:hunter2@127.0.0.1/shop", "begins with postgresql://"),
        ("jdbc:postgresql://127.0.0.1/shop?password=hunter2", "begins with postgresql://"),
    ],
)
def test_every_host_refuses_a_bad_variable_without_its_password(monkeypatch, host, value, remedy):
    monkeypatch.setenv("OTPY_CLUSTER", value)
    with pytest.raises(BadArgument, match=remedy) as raised:
        HOSTS[host]()
    assert "hunter2" not in str(raised.value)


@pytest.mark.parametrize(
    ("options", "text"),
    [
        ({"cluster": True}, "expected"),
        ({"cluster": ""}, "expected"),
        ({"cluster": [URL]}, "expected"),
        ({"cluster": URL.encode()}, "expected"),
        ({"cluster": "mysql://app:hunter2@127.0.0.1:x/shop"}, "port"),
        ({"cluster": URL, "cluster_name": URL}, "such as 'shop'"),
        ({"cluster": URL, "state_dir": "state"}, "a full name"),
        ({"cluster": URL, "port": -1}, "port"),
        ({"cluster": URL, "discovery": [Static([])]}, "remove one"),
        ({"cluster": "sqlite:///dev.db", "discovery": [Static([])]}, "remove one"),
    ],
)
def test_a_bad_option_fails_before_the_database_is_asked(options, text):
    with pytest.raises(BadArgument, match=text) as raised:
        start_node("app", **options)
    assert "hunter2" not in "".join(traceback.format_exception(raised.value))


def test_a_database_that_stays_away_fails_the_start_and_a_command(monkeypatch, capsys):
    pytest.importorskip("psycopg")
    url = URL.replace(":1/", f":{free_port()}/")
    with pytest.raises(NodeError, match="not available"), joining("a", MeshOptions(cluster=url), 0):
        pass
    monkeypatch.setenv("OTPY_CLUSTER", url)
    assert main(["ls", "--timeout", "0.1"]) == 3
    said = capsys.readouterr().err
    assert "OTPY_CLUSTER" in said
    assert "hunter2" not in said


def test_a_signal_to_a_web_server_ends_its_wait_for_the_database(caplog):
    pytest.importorskip("psycopg")

    async def serve():
        node = asgi.worker_node("web", cluster=URL.replace(":1/", f":{free_port()}/"))
        async with asgi.running([], node=node):
            pass

    async def interrupt():
        serving = asyncio.create_task(serve())
        await asyncio.to_thread(eventually, lambda: "waits for" in caplog.text, WAIT)
        signal.raise_signal(signal.SIGTERM)
        await serving

    before = signal.signal(signal.SIGTERM, lambda *_: None)  # as uvicorn's, during a start
    try:
        with pytest.raises(NodeError, match="was stopped"):
            asyncio.run(interrupt())
    finally:
        signal.signal(signal.SIGTERM, before)


@pytest.mark.parametrize(
    ("url", "remedy"), [(URL.replace("nt", "%Bb"), "as %25"), (f"{URL}?ssl=yes", "ssl= takes one")]
)
def test_a_url_that_libpq_refuses_gets_its_remedy(url, remedy):
    pytest.importorskip("psycopg")
    with pytest.raises(BadArgument, match=remedy):
        asgi.worker_node("web", cluster=url)


def test_code_wins_over_the_variables(monkeypatch):
    monkeypatch.setenv("OTPY_CLUSTER", "")
    monkeypatch.setenv("OTPY_CLUSTER_NAME", "shop")
    name, options = node_arguments(parse_keywords("report", {"cluster": URL}, os.environ))
    assert (name, options.cluster, options.cluster_name) == ("report", URL, "shop")


@pytest.mark.parametrize("host", HOSTS)
def test_every_host_refuses_a_name_without_a_cluster(monkeypatch, host):
    monkeypatch.delenv("OTPY_CLUSTER", raising=False)
    monkeypatch.setenv("OTPY_CLUSTER_NAME", "shop")
    with pytest.raises(BadArgument, match="has no effect without OTPY_CLUSTER"):
        HOSTS[host]()


def test_no_url_is_read_unasked(monkeypatch):
    monkeypatch.setenv("DATABASE_URL", URL)
    assert HOSTS["otpy run"]()[1].cluster is None
    monkeypatch.setenv("OTPY_CLUSTER", URL)
    with start_node("a@127.0.0.1", discovery=[], cookie="any") as script:
        assert script.router.listing is None


def test_the_slips_around_the_setting_name_the_right_form(capsys):
    assert misspelt({"OTPY_CLUSTER": URL, "OTPY_CLUSTER_NAME": "shop"}) == []
    assert "did you mean OTPY_CLUSTER?" in misspelt({"OTPY_CLUSTR": URL})[0]
    with pytest.raises(SystemExit):
        parse(["shop:children", "--cluster", URL], {})
    assert "set OTPY_CLUSTER" in capsys.readouterr().err
    with pytest.raises(BadArgument, match="worker_node"):
        asgi.lifespan([], node="web", cluster=URL)


def test_a_lifespan_without_a_node_warns_that_the_variable_has_no_effect(monkeypatch, caplog):
    async def serve():
        async with asgi.running([]):
            pass

    monkeypatch.setenv("OTPY_CLUSTER", URL)
    asyncio.run(serve())
    assert 'node="web"' in caplog.text


@pytest.mark.parametrize("has_directory", [True, False])
@pytest.mark.parametrize("value", ["sqlite:///dev.db", "none"])
def test_without_a_server_the_nodes_of_this_machine_meet(
    monkeypatch, tmp_path, capsys, value, has_directory
):
    if not has_directory:
        monkeypatch.delenv("OTPY_DIRECTORY")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("OTPY_CLUSTER", value)
    monkeypatch.setenv("OTPY_CLUSTER_NAME", tmp_path.name)
    with ExitStack() as stack:
        other = stack.enter_context(asgi.worker_node("web", cluster_name=str(tmp_path))())
        first, second = (stack.enter_context(asgi.worker_node("web")()) for _ in range(2))
        eventually(lambda: second.router.nodes() == [first.name], WAIT)
        main(["ls", "--json", "--timeout", str(WAIT)])
    listed = capsys.readouterr().out
    assert first.name in listed
    assert other.name not in listed
    assert not (tmp_path / "dev.db").exists()


def test_pytest_ignores_an_inherited_variable_but_not_that_of_a_conftest(tmp_path):
    (tmp_path / "conftest.py").write_text(CONFTEST)
    (tmp_path / "test_it.py").write_text(
        "import os\ndef test_it():\n    assert os.environ['OTPY_CLUSTER'] == 'none'"
    )
    variables = {**os.environ, "OTPY_CLUSTER": URL, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, "-m", "pytest", "-q", "-p", "otpy.testing.plugin"]
    subprocess.run(command, cwd=tmp_path, env=variables, check=True, timeout=WAIT)


def test_the_name_of_a_cluster_is_refused_without_a_cluster(monkeypatch):
    monkeypatch.delenv("OTPY_CLUSTER")
    monkeypatch.setenv("OTPY_CLUSTER_NAME", "shop")
    for use in (lambda: asgi.worker_node("web"), lambda: where_to_look(None, os.environ)):
        with pytest.raises(BadArgument, match=r"no effect without OTPY_CLUSTER.*OTPY_COOKIE"):
            use()
    asgi.worker_node("web", cluster=URL)
