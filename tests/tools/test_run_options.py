"""The options of ``otpy run`` and their variables: each mistake is one line that helps."""

from pathlib import Path

import pytest

from otpy._distribution.cookie import cookie_of
from otpy.discovery import Dns, Gossip, LocalDirectory, Static
from otpy.terms.errors import BadArgument
from otpy.tools.run.options import (
    OPTIONS,
    misspelt,
    node_arguments,
    parse,
    strategy_of,
    unusual_paths,
)


def parsed(*words, **environment):
    return parse(["shop:one", *words], environment)


@pytest.mark.parametrize(
    ("words", "told"),
    [
        (["--shutdown", "abc"], "--shutdown abc: expected seconds, as in 8 or 0.5"),
        (["--drain", "-1"], "--drain -1: expected seconds, as in 8 or 0.5"),
        (["--drain"], "--drain: expected one argument"),
        (["--max-seconds", "nan"], "--max-seconds nan: expected seconds, as in 8 or 0.5"),
        (["--max-seconds", "0"], "--max-seconds 0: expected seconds above 0"),
        (["--min-nodes", "1.5"], "--min-nodes 1.5: expected a whole number of at least 0"),
        (["--nodes", "0"], "--nodes 0: expected a whole number of at least 1"),
        (["--port", "70000"], "--port 70000: expected a port from 0 to 65535"),
        (["--ops", "8080"], "--ops 8080: expected HOST:PORT, as in 127.0.0.1:8080"),
        (["--host", "127.0.0.1:9"], "--host 127.0.0.1:9: expected an address without a port; add"
         " --port 9"),
        (["--name", "a@127.0.0.1:9"], "--name a@127.0.0.1:9: expected an address without a port;"
         " add --port 9"),
        (["--name", "my app"], "--name my app: expected a name such as app or app@10.0.0.5"),
        (["--log-level", "loud"], "--log-level loud: expected debug, info, warning, error or cri"),
        (["--strategy", "x"], "--strategy x: expected one_for_one"),
        (["--state-dir", "/dev/null/x"], "--state-dir /dev/null/x: expected a folder, but"),
        (["--discovery", "consul"], "--discovery consul: expected local, gossip, dns:NAME:PORT or"),
        (["--discovery", "dns:app"], "--discovery dns:app: expected dns:NAME:PORT, as in"),
        (["--discovery", "static:a@1.2.3.4"], "--discovery static:a@1.2.3.4: expected static:app@"
         "HOST:PORT,..., each with its port, but one is 'a@1.2.3.4'"),
        (["--discovery", "static:a@1.2.3.4:x"], "--discovery static:a@1.2.3.4:x: expected static:"),
        (["--shutdwn", "3"], "there is no option --shutdwn; did you mean --shutdown?"),
        (["--colour"], "there is no option --colour; 'otpy run --help' lists the options"),
        (["shop:two"], "'shop:two' is one word too many; expected a single MODULE:NAME"),
    ],
)  # fmt: skip
def test_run_02_a_wrong_option_is_explained_in_one_line(words, told, capsys):
    with pytest.raises(SystemExit) as ended:
        parsed(*words)
    assert ended.value.code == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert line.startswith(f"otpy run: {told}")


def test_run_04_a_wrong_variable_is_named(capsys):
    with pytest.raises(SystemExit):
        parsed(OTPY_MIN_NODES="many")
    told = "otpy run: OTPY_MIN_NODES=many: expected a whole number of at least 0\n"
    assert capsys.readouterr().err == told


def test_run_04_the_option_wins_and_an_empty_variable_is_none():
    options = parsed("--shutdown", "3", OTPY_SHUTDOWN="4", OTPY_DRAIN="2", OTPY_NODES="")
    assert (options.shutdown, options.drain, options.nodes) == (3.0, 2.0, 1)


VALUES = {
    "--name": "app@10.0.0.5",
    "--host": "10.0.0.5",
    "--port": "9100",
    "--discovery": "local",
    "--beam": "shop:beam",
    "--state-dir": "state",
    "--strategy": "rest_for_one",
    "--ops": "127.0.0.1:8080",
    "--log-level": "error",
    "--log-format": "json",
    "--auto-connect": "once",
    "--pyproject": "no",
    "--exit-on-orphan": "yes",
    **dict.fromkeys(("--hidden", "--watchdog", "--prevent-overlapping-partitions"), "yes"),
}
AROUND = ["{}\n", "{}\r", "\ufeff{}\r\n", " {}\t"]


@pytest.mark.parametrize("option", OPTIONS, ids=lambda option: option.flag)
def test_line_ends_and_a_byte_order_mark_around_a_value_do_not_count(option, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    value = VALUES.get(option.flag, "7")
    meant = parsed(option.flag, value)
    for around in AROUND:
        text = around.format(value)
        assert parsed(option.flag, text) == parsed(f"{option.flag}={text}", "\r") == meant
        assert parse([around.format("shop:one")], {option.variable: text}) == meant
        assert parsed(**{option.variable: around.format("")}) == parsed()


def test_fixed_words_may_be_in_either_case():
    options = parsed(
        *("--strategy", "One-For-All", "--discovery", "LOCAL DNS:App.svc:9100"),
        OTPY_LOG_LEVEL="WARN",
        OTPY_LOG_FORMAT="JSON",
    )
    assert (options.log_level, options.log_format) == ("warning", "json")
    assert (options.strategy, options.discovery[1].name) == ("one_for_all", "App.svc")


def test_a_list_of_nodes_may_have_blanks_and_newlines():
    static, _ = parsed(OTPY_DISCOVERY="static: a@1.2.3.4:1,\r\n b@1.2.3.5:1, local").discovery
    assert [entry.name for entry in static.found()] == ["a@1.2.3.4", "b@1.2.3.5"]


def test_a_tilde_is_the_home_directory(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    options = parsed(OTPY_STATE_DIR="~/state\r")
    assert (options.state_dir, unusual_paths(options)) == (tmp_path / "state", [])
    (tmp_path / "cookie").write_text("the cookie")
    for around in AROUND:
        assert cookie_of({"OTPY_COOKIE_FILE": around.format("~/cookie")}) == "the cookie"


@pytest.mark.parametrize("name", ["state\r", "~/state"])
def test_a_folder_with_such_a_literal_name_keeps_its_state(name, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / name).mkdir(parents=True)
    options = parsed(OTPY_STATE_DIR=name)
    assert options.state_dir == Path(name)
    assert f"{name!r} exists and is used" in unusual_paths(options)[0]


def test_a_variable_in_lower_case_or_with_a_byte_order_mark_is_pointed_out():
    assert misspelt({"otpy_drain": "1", "\ufeffOTPY_PORT": "1"}) == [
        "otpy_drain has no effect; did you mean OTPY_DRAIN?",
        "\\ufeffOTPY_PORT has no effect; did you mean OTPY_PORT?",
    ]


def test_run_04_variables_of_a_kubernetes_service_called_otpy_are_no_options():
    service = {"OTPY_PORT": "tcp://10.0.0.1:80", "OTPY_PORT_80_TCP": "tcp://10.0.0.1:80"}
    assert parsed(**service).port is None
    assert misspelt({**service, "OTPY_SERVICE_HOST": "10.0.0.1", "OTPY_SERVICE_PORT": "80"}) == []


def test_run_04_a_misspelt_variable_is_told():
    given = {"OTPY_SHUTDWN": "3", "OTPY_SHUTDOWN": "3", "OTPY_TENANT": "x", "HOME": "/"}
    assert misspelt(given) == ["OTPY_SHUTDWN has no effect; did you mean OTPY_SHUTDOWN?"]


def test_run_03_every_way_of_discovery_has_a_text():
    assert strategy_of("local") == LocalDirectory()
    assert isinstance(strategy_of("gossip"), Gossip)
    dns = strategy_of("dns:app.svc:9100")
    assert isinstance(dns, Dns)
    assert (dns.name, dns.port) == ("app.svc", 9100)
    static = strategy_of("static:app@10.0.0.1:9100,app@10.0.0.2:9100,")
    assert isinstance(static, Static)
    assert [entry.name for entry in static.found()] == ["app@10.0.0.1", "app@10.0.0.2"]
    both = parsed("--discovery", "local", "--discovery", "gossip").discovery
    assert [type(one) for one in both] == [LocalDirectory, Gossip]
    assert len(parsed(OTPY_DISCOVERY="local gossip").discovery) == 2


def test_run_04_the_cookie_comes_from_a_file_that_others_may_read(tmp_path):
    secret = tmp_path / "secret"
    secret.write_text("the cookie of this test only\n")
    secret.chmod(0o644)
    environment = {"OTPY_COOKIE_FILE": str(secret)}
    assert cookie_of(environment) == "the cookie of this test only"
    assert cookie_of({"OTPY_COOKIE": "x", **environment}) == "x"
    assert cookie_of({}) is None


def test_run_04_a_cookie_that_cannot_be_used_is_wrong_use(tmp_path, monkeypatch):
    empty = tmp_path / "empty"
    empty.touch()
    for name, value in (
        ("OTPY_COOKIE", " "),
        ("OTPY_COOKIE_FILE", str(empty)),
        ("OTPY_COOKIE_FILE", str(tmp_path / "missing")),
        ("OTPY_COOKIE_FILE", str(tmp_path)),
    ):
        with pytest.raises(BadArgument, match=f"^{name}"):
            cookie_of({name: value})
    monkeypatch.delenv("OTPY_COOKIE", raising=False)
    monkeypatch.delenv("OTPY_COOKIE_FILE", raising=False)
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / ".otpy" / "cookie").mkdir(parents=True)
    with pytest.raises(BadArgument, match="is a directory"):
        node_arguments(parsed("--min-nodes", "2"))
    assert node_arguments(parsed())[1].cookie is None
