"""An operator sees the arguments of a saved task, but none of its secrets."""

import functools
import sys
from dataclasses import dataclass

import pytest

from otpy import GenServer, gen_server
from otpy._distribution.codec import encode_stored
from otpy.horde._storage._machines.books import Task
from otpy.horde._tasks.methods import saved_request
from otpy.horde._tools.task_arguments import arguments_of
from tests.horde.workers import workshop as workshop


@dataclass
class Login:
    name: str
    password: str


class User(GenServer):
    @gen_server.request
    def enter(self, state, name, token):
        pass


class Vault(User, hide_state=True):
    pass


class Formatted(User):
    def format_status(self, reason, status):
        return {}


def send(to, password=None, **options):
    pass


def task_of(*work, **fields):
    return Task("1", "send", encode_stored(work), None, None, None, **fields)


@pytest.mark.parametrize(
    ("args", "keywords", "expected"),
    [
        (("ann", "hunter2"), {}, ["to='ann'", "password=***"]),
        ((7, 1234), {"api_key": [b"hunter2"]}, ["to=7", "password=***", "api_key=***"]),
        (("smtp://ann:hunter2@mail",), {}, ["to='smtp://ann:***@mail'"]),
        ((7,), {"dsn": "ann:hunter2@db"}, ["to=7", "dsn='ann:***@db'"]),
        ((Login("ann", "hunter2"),), {}, ["to=Login(name='ann', password='***')"]),
        (({"Authorization": "hunter2"},), {}, ["to={'Authorization': '***'}"]),
        (("hunter2", "does not", "fit"), {}, ["<hidden>"] * 3),
        (("hunter2",), {"to": "ann"}, ["<hidden>", "to='ann'"]),
    ],
)
def test_the_arguments_of_a_function(args, keywords, expected):
    assert arguments_of(task_of(send, args, keywords), User) == expected


def test_the_arguments_of_a_timer_and_of_a_request():
    request = User.enter("ann", "hunter2")
    timer = Task("1", "User.enter", b"", saved_request(request), None, None)
    for task in (timer, task_of("users", (User, 1), request, receiver=b"1")):
        assert arguments_of(task, User) == ["name='ann'", "token=***"]


@pytest.mark.parametrize("cls", [Vault, Formatted, None])
def test_a_class_that_may_hide_its_state_hides_all_arguments(cls):
    assert arguments_of(task_of(send, ("ann",), {}), cls) == ["<hidden>"]
    request = task_of("users", (cls, 1), User.enter("ann", ""), receiver=b"1")
    assert arguments_of(request, User) == ["<hidden>"]


def test_a_missing_class_leaves_the_other_arguments_readable(monkeypatch):
    task = task_of(send, ([Login("ann", "hunter2")],), {"copies": 2})
    monkeypatch.delitem(globals(), "Login")
    to, copies = arguments_of(task, User)
    assert "Login is not loaded" in to
    assert "hunter2" not in to
    assert copies == "copies=2"


def test_a_missing_function_is_not_imported_and_hides_what_has_no_name(tmp_path, monkeypatch):
    (tmp_path / "former_mails.py").write_text("def send(token, to): pass")
    monkeypatch.syspath_prepend(tmp_path)
    task = task_of(__import__("former_mails").send, ("hunter2",), {"to": "ann"})
    del sys.modules["former_mails"]
    assert arguments_of(task, User) == ["<hidden>", "to='ann'"]
    assert "former_mails" not in sys.modules


@pytest.mark.parametrize("work", [b"\xc1", encode_stored(7), encode_stored((1, 2, 3))])
def test_damaged_arguments_are_reported(work):
    (text,) = arguments_of(Task("1", "send", work, None, None, None), User)
    assert text.startswith("<unreadable")


def test_large_arguments_are_cut():
    keywords = {f"part_{n}": n for n in range(500)}
    task = task_of(send, ({"token": "hunter2" * 9000, "text": "x" * 9000},), keywords)
    text = "".join(arguments_of(task, User))
    assert len(text) < 2000
    assert "hunter2" not in text


def with_session(function):
    return functools.wraps(function)(lambda *args: function("session", *args))


@with_session
def log_in(session, user, password, remember=False):
    raise OSError(f"{password} is wrong; retry with token=abc123")


def forward(*args):
    log_in(*args)


def plain(user, password, remember):
    log_in(user, password)


@pytest.mark.parametrize("function", [log_in, forward, plain])
def test_neither_a_decorator_nor_an_error_reveals_a_password(workshop, function):
    s = workshop(hosts="a")
    s.start(function, "ann", "hunter2", True)
    s.sim.let_pass(0.1)
    (task,) = s.tasks()
    assert task.error == "OSError: *** is wrong; retry with token=***"
    assert "hunter2" not in str(arguments_of(task, User))
