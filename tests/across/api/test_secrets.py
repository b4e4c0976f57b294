"""No option that can hold a secret gives it away, whether it is written correctly or not."""

import logging
import traceback

import pytest

from otpy import (
    Consul,
    Cron,
    Etcd,
    GenServer,
    KubernetesLease,
    Leader,
    MySQL,
    Ok,
    OtpyError,
    Postgres,
    Redis,
    election,
    gen_server,
    process,
    start_node,
    supervisor,
)
from otpy.beam import Beam, Tls
from otpy.testing import eventually
from otpy.tools.cli import main
from otpy.tools.run.log_formats import JsonFormatter
from otpy.tools.run.options import OPTIONS, parse
from tests.helpers import programs
from tests.helpers.forking import NODE
from tests.helpers.ports import free_port
from tests.helpers.programs import PYTHON, own_home

HEAD, TAIL = "Kq7vTz9", "Lm2Wx4"
SECRET = HEAD + TAIL
PORT = free_port()  # where nothing listens
PASSWORDS = [f"{HEAD}{odd}{TAIL}" for odd in ("", *"/%@:#?,' ")] + [f"{PORT}/{SECRET}"]
KEY = f"-----BEGIN EC PRIVATE KEY-----\n{HEAD}\n{TAIL}==\n-----END EC PRIVATE KEY-----\n"
NOBODY = f"127.0.0.1:{PORT}"
# The host is this one even if a piece of the password is taken for it.
DATABASES = [
    f"postgresql://localhost:{{}}@{NOBODY}/jobs",
    f"\ufeffpostgresql+psycopg://localhost:{{}}@{NOBODY}/jobs\n",
    f"postgresql:/localhost:{{}}@{NOBODY}/jobs",
    f"postgress://localhost:{{}}@{NOBODY}/jobs",
    f"localhost:{{}}@{NOBODY}/jobs",
    f"postgresql://{NOBODY}/jobs?password={{}}",
    "host=127.0.0.1 port=none password={}",
]
CACHES = [
    f"redis://localhost:{{}}@{NOBODY}/0",
    f"redis://:{{}}@{NOBODY}",
    f"redis:/:{{}}@{NOBODY}",
    f"redis://{NOBODY}?password={{}}",
    f"sentinel://:{{0}}@{NOBODY};sentinel://:{{0}}@{NOBODY}/jobs/none",
    f"sentinel://{NOBODY}/jobs/none?sentinel_password={{}}",
]
MYSQLS = [form.replace("postgresql", "mysql") for form in DATABASES]
SERVERS = [f"http://localhost:{{}}@{NOBODY}", f"localhost:{{}}@{NOBODY}", f"{NOBODY}?token={{}}"]
URL = DATABASES[0].format(SECRET)
# A secret of its own, and the mistakes that are made with one.
BARE = [SECRET, f"{SECRET}\n", f"{HEAD}\n{TAIL}", f"{SECRET}\udc80", SECRET.encode(), [SECRET]]
JOBS = [("@yearly", print, {"name": "job"})]


def filled(forms):
    return [form.format(password) for form in forms for password in PASSWORDS]


def start_cron(**options):
    pid = supervisor.start_link([(Cron, options)], strategy="one_for_one")
    supervisor.stop(pid)


def node(tmp_path, **options):
    with start_node("a@127.0.0.1", **{"cookie": SECRET, "directory": tmp_path, **options}) as one:
        return one


USES = {
    "Postgres(url)": (lambda url: Postgres("job", url), [*filled(DATABASES), URL.encode()]),
    "Postgres(direct)": (lambda url: Postgres("job", URL, direct=url), filled(DATABASES)),
    "Postgres(name)": (Postgres, [URL]),
    "Postgres(ttl)": (lambda url: Postgres("job", URL, url), [URL]),
    "Redis(url)": (lambda url: Redis("job", url), filled(CACHES)),
    "MySQL(url)": (lambda url: MySQL("job", url), [*filled(MYSQLS), URL.encode()]),
    "Cron(other ledgers)": (
        lambda url: start_cron(crontab=JOBS, ledger=url),
        filled([*CACHES, *MYSQLS]),
    ),
    "Etcd(endpoints)": (lambda url: Etcd("job", url), filled(SERVERS)),
    "Etcd([endpoints])": (lambda url: Etcd("job", [NOBODY, url]), filled(SERVERS)),
    "Etcd(user)": (lambda user: Etcd("job", NOBODY, user=user), filled(["root:{}"])),
    "Etcd(password)": (lambda one: Etcd("job", NOBODY, user="root", password=one), BARE),
    "Etcd(key)": (lambda key: Etcd("job", NOBODY, cert=__file__, key=key), [KEY, KEY.encode()]),
    "Consul(endpoints)": (lambda url: Consul("job", url), filled(SERVERS)),
    "Consul(token)": (lambda token: Consul("job", NOBODY, token=token), BARE),
    "Consul(token())": (lambda token: Consul("job", NOBODY, token=lambda: token), BARE),
    "Consul(key)": (lambda key: Consul("job", NOBODY, key=key), [KEY]),
    "KubernetesLease(server)": (lambda url: KubernetesLease("job", server=url), filled(SERVERS)),
    "KubernetesLease(token)": (lambda one: KubernetesLease("job", server=NOBODY, token=one), BARE),
    "KubernetesLease(key)": (lambda key: KubernetesLease("job", server=NOBODY, key=key), [KEY]),
    "Beam(cookie)": (lambda cookie: Beam(cookie=cookie), BARE),
    "Tls(key)": (lambda key: Tls(__file__, __file__, key), [KEY, KEY.encode()]),
    "Cron(ledger)": (lambda url: start_cron(crontab=JOBS, ledger=url), filled(DATABASES)),
    "Cron(misspelt)": (lambda url: start_cron(cron_tab=JOBS, ledger=url), filled(DATABASES)),
    "Cron(other option)": (lambda url: start_cron(crontab=JOBS, legder=url), [URL]),
    "child of three parts": (
        lambda url: supervisor.child_spec((Cron, JOBS, {"ledger": url})),
        filled(DATABASES),
    ),
}


def assert_hidden(*texts):
    for text in texts:
        assert HEAD.lower() not in text.lower()
        assert TAIL.lower() not in text.lower()


def texts_of(error):
    """Return the texts of an exception and of all that it refers to, suppressed or not."""
    if error is None:
        return []
    printed = "".join(traceback.format_exception(error))
    return [repr(error), printed, *texts_of(error.__cause__), *texts_of(error.__context__)]


def outcome(use, *args, **options):
    """Return the texts of what a function returns or raises, and of a request to its store."""
    texts = []
    try:
        made = use(*args, **options)
        texts += [repr(made), repr(getattr(made, "access", None))]
        if isinstance(made, election.StoreElection) and made.name == "job":
            election.leader(made)
    except OtpyError as error:
        texts += texts_of(error)
    return texts


@pytest.fixture
def logged(caplog):
    """A function that returns all that was logged at any level, as text and as JSON."""
    caplog.set_level(logging.DEBUG, "otpy")
    return lambda: [caplog.text, *map(JsonFormatter().format, caplog.records)]


@pytest.mark.parametrize("option", USES)
def test_an_option_shows_its_secret_in_no_repr_error_or_log(option, logged):
    process.flag(trap_exit=True)
    use, values = USES[option]
    for value in values:
        assert_hidden(*outcome(use, value), *logged())


def test_the_options_of_a_node_show_no_secret(tmp_path, logged):
    for options in (
        *({"cookie": cookie} for cookie in BARE[1:]),
        {"discovery": URL},
        {"discovery": [URL]},
        {"beam": {"cookie": SECRET}},
        {"beam": SECRET},
    ):
        assert_hidden(*outcome(node, tmp_path, **options), *logged())


@pytest.mark.parametrize(
    ("variable", "make"),
    [
        ("ETCDCTL_ENDPOINTS", Etcd),
        ("CONSUL_HTTP_ADDR", Consul),
        ("PGHOST", lambda name: Postgres(name, "port=1,2,3")),
    ],
)
def test_a_variable_shows_its_secret_in_no_error(variable, make, monkeypatch):
    monkeypatch.setenv(variable, SERVERS[0].format(SECRET))
    texts = outcome(make, "job")
    assert "BadArgument" in texts[0]
    assert_hidden(*texts)


class Worker(GenServer):
    def init(self, settings):
        return Ok(settings)

    def handle_cast(self, request, settings):
        raise ConnectionError(f"cannot reach {settings['url']}")


SETTINGS = {"url": URL, "password": SECRET, "api_token": SECRET}


def test_the_reports_of_a_crash_show_no_secret(logged):
    top = supervisor.start_link([(Worker, SETTINGS)], strategy="one_for_one")
    (child,) = supervisor.which_children(top)
    gen_server.cast(child.pid, ("connect", URL))
    eventually(lambda: "restarts now" in logged()[0].partition("ConnectionError")[2])
    supervisor.stop(top)
    assert_hidden(*logged())


def test_the_errors_of_commands_show_no_secret(capsys, monkeypatch, tmp_path):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("OTPY_COOKIE", SECRET)

    def printed(run, *args):
        try:
            run(*args)
        except SystemExit:
            pass  # as for any mistake in a command line
        return capsys.readouterr()

    for url in filled(DATABASES[:1]):
        for option in OPTIONS:
            assert_hidden(*printed(parse, ["app:children", option.flag, url], {}))
            assert_hidden(*printed(parse, ["app:children"], {option.variable: url}))
        assert_hidden(*printed(parse, ["app:children", url], {}))
        for words in (
            ["cron", "list", url],
            ["cron", "list", "app:jobs", "--ledger", url],
            ["cron", "run", "app:jobs", "job", f"--ledger={url}"],
            ["ls", "--timeout", url],
            ["ls", "--node", url],
            ["observer", url],
            [url],
        ):
            assert_hidden(*printed(main, words))
    for words in (["--cookie", SECRET], [f"--cookie={SECRET}"], ["--token", SECRET]):
        assert_hidden(*printed(parse, [*words, "app:children"], {}))
        for command in (["ls"], ["observer"], ["cron", "list", "app:jobs"]):
            assert_hidden(*printed(main, [*command, *words]))


def test_the_commands_that_look_at_a_node_show_no_secret(tmp_path, logged):
    class Job(Leader, election=Postgres("job", DATABASES[0].format(f"{PORT}@{SECRET}"))):
        def init(self, settings):
            return Ok(settings)

    environment = own_home(tmp_path, OTPY_COOKIE=SECRET * 3)
    port = free_port()
    children = [(Worker, SETTINGS), (Job, SETTINGS), (Cron, {"crontab": JOBS, "ledger": URL})]
    with (
        start_node("a@127.0.0.1", port=port, cookie=SECRET * 3, directory=tmp_path) as one,
        one.attached(),
    ):
        top = supervisor.start_link(children, strategy="one_for_one", max_restarts=9)
        worker = next(c.pid for c in supervisor.which_children(top) if c.id is Worker)
        gen_server.cast(worker, URL)
        eventually(lambda: not process.alive(worker) and len(one.problems.current()) >= 2, 30.0)
        for words, expected in (
            (["ls"], "the store of 'job'"),
            (["events"], "ConnectionError"),
            (["inspect", "Worker"], "localhost:***@"),
        ):
            command = [PYTHON, "-m", "otpy", *words, "--json", f"--node=a@127.0.0.1:{port}"]
            done = programs.run(command, code=None, preload=NODE, env=environment)
            assert expected in done.stdout, done.stderr
            assert_hidden(done.stdout, done.stderr)
    assert_hidden(*logged())
