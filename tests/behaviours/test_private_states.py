"""A crash report has the state only at the level DEBUG, and no secret hangs on its record."""

import copy
import json
import logging
import pickle
from dataclasses import dataclass
from functools import partial

import pytest

from otpy import (
    Agent,
    BadArgument,
    CallExit,
    GenServer,
    Global,
    Leader,
    Ok,
    StartError,
    agent,
    gen_server,
    gen_statem,
    process,
    supervisor,
    task,
    telemetry,
)
from otpy._runtime.logger import logger
from otpy.ra._machines.user_machine import checked_result
from otpy.terms.messages import Exit
from otpy.terms.secrets import redacted
from otpy.terms.texts import shown
from otpy.testing import eventually

CARD, SECRET = "4111" * 4, "hunter2"


def fail(*_):
    process.put("session", CARD)
    process.send(process.self_pid(), CARD)
    raise KeyError("sofa")


def unchanged(state):
    return state


class Server(GenServer, name="subject"):
    def init(self, arg):
        return Ok({"card": CARD})

    def handle_call(self, request, from_, state):
        return request["do"](state)


class Chief(Leader, name="subject", election=Global("chief")):
    def init(self, arg):
        return Ok({"card": CARD})

    def handle_call(self, request, from_, state):
        return request["do"](state)


class Machine(gen_statem.GenStatem, name="subject"):
    callback_mode = "handle_event_function"

    def init(self, arg):
        return gen_statem.Ok("locked", {"card": CARD})

    def handle_event(self, kind, request, state, data):
        return request["do"](data)


class Holder(Agent, name="subject"):
    @classmethod
    def first(cls, arg):
        return {"card": CARD}


def crash(cls, how):
    """Let a supervised server crash, and return the error of its caller."""
    top = supervisor.start_link([cls])
    with pytest.raises(CallExit) as ended:  # noqa: PT012
        if cls is Holder:
            agent.get_and_update("subject", how)
        gen_server.call("subject", {"do": how, "password": SECRET})
    eventually(lambda: supervisor.which_children(top)[0].pid == process.whereis("subject"))
    supervisor.stop(top)
    return ended.value


def copies(records):
    """Return what formatters and serializers can read on the records, except the exception."""
    fields = [{**vars(one), "exc_info": None} for one in records]
    return f"{fields!r} {pickle.dumps(fields)!r} {copy.deepcopy(fields)!r}"


@pytest.mark.parametrize("how", [fail, unchanged])
@pytest.mark.parametrize("cls", [Server, Chief, Machine, Holder])
def test_only_the_test_kit_gets_the_state_by_default(cls, how, node, caplog, capture_reports):
    error = crash(cls, how)
    (report,) = [one for one in capture_reports.reports if "last_message" in one]
    assert report["data" if cls is Machine else "state"] == {"card": CARD}
    assert "not shown; to see it, use --log-level debug" in caplog.text
    assert "Last message" in caplog.text
    assert cls is not Machine or "State: 'locked'" in caplog.text
    everything = f"{caplog.text} {copies(caplog.records)} {error} {node.events.kept.since()}"
    assert CARD not in everything
    assert SECRET not in everything
    for record in caplog.records:
        values = getattr(record, "otpy_report", {}).values()
        assert {type(one) for one in values} <= {str, int, float, bool, type(None)}


@pytest.mark.parametrize(("how", "line"), [(fail, "State"), (unchanged, "Returned")])
def test_the_level_debug_shows_the_state_but_no_secret(how, line, caplog):
    caplog.set_level(logging.DEBUG, "otpy")
    error = crash(Server, how)
    (record,) = [one for one in caplog.records if one.name == "otpy.gen_server"]
    assert f"{line}: {{'card': '{CARD}'}}" in record.getMessage()
    assert CARD in record.otpy_report["state"]
    assert SECRET not in caplog.text + copies(caplog.records)
    assert how is unchanged or record.exc_info[1] is error.__cause__


def test_a_state_that_is_returned_by_mistake_shows_only_its_type():
    class Forgetful(GenServer):
        def init(self, arg):
            return {"card": CARD}

    with pytest.raises(StartError, match="init returned <hidden dict>; expected Ok") as failed:
        gen_server.start(Forgetful, None)
    assert failed.value.reason == ("bad_return_value", {"card": CARD})
    assert CARD not in shown([Exit(process.self_pid(), ("shutdown", failed.value.reason))])
    with pytest.raises(BadArgument, match="apply returned <hidden dict>; expected"):
        checked_result("apply", {"card": CARD})
    with pytest.raises(BadArgument, match="apply returned the effects <hidden dict>; expected"):
        checked_result("apply", ("ok", 1, {"card": CARD}))


def test_data_that_is_returned_as_an_action_shows_only_its_type(caplog):
    error = crash(Machine, gen_statem.KeepStateAndData)
    assert "bad_action_from_state_function" in caplog.text
    assert CARD not in f"{error} {caplog.text} {copies(caplog.records)}"


@pytest.mark.parametrize("level", [logging.INFO, logging.DEBUG])
def test_a_start_argument_needs_the_level_debug(level, caplog):
    caplog.set_level(level, "otpy")
    top = supervisor.start_link([(Server, {"card": CARD})])
    process.exit(process.whereis("subject"), "kill")
    eventually(lambda: caplog.text.count("Server.start_link(") == 3)
    supervisor.stop(top)
    assert (CARD in caplog.text + copies(caplog.records)) == (level == logging.DEBUG)


@dataclass
class Account:
    password_history: list[str]
    plan: str


class Custom:
    def __repr__(self):
        return f"Custom(plan='gold', secrets=['a', '{SECRET}'])"


@pytest.mark.parametrize("name", ["password1", "SECRET_KEY_BASE", "private_key", "myPrivateKeyPem"])
def test_a_name_that_contains_one_of_three_words_marks_a_secret(name):
    for value in (SECRET, SECRET.encode(), [SECRET], {"ann": SECRET}):
        assert SECRET not in shown({name: value})
    for text in ("{}={}", "https://host/?{}={}&a=1", "run --{} {}", "Login({}='{}')"):
        assert SECRET not in redacted(text.format(name, SECRET))


@pytest.mark.parametrize("key", ["db.password", "user[password]", "secret key", b"password"])
def test_the_key_of_a_secret_may_have_any_characters(key):
    for value in (SECRET, [SECRET]):
        assert shown({key: value, "plan": "gold"}) == repr({key: "***", "plan": "gold"})
    assert SECRET not in redacted(f"bad form { ({key: SECRET}) }")


def test_a_nested_secret_hides_no_more_than_it_must():
    assert shown(Account(["a", SECRET], "gold")) == "Account(password_history='***', plan='gold')"
    assert shown(Custom()) == "Custom(plan='gold', secrets=***"
    harmless = {"password": None, "has_secret": True, "token": 7}
    assert shown(harmless) == repr(harmless)


@pytest.mark.parametrize("form", [str, str.encode])
def test_a_secret_is_found_in_the_text_of_a_json_body(form):
    def body(password):
        return {"body": form(json.dumps({"name": "O'Neil", "password": password}))}

    assert shown(body(SECRET)) == repr(body("***"))


def log_in(user, password, remember=False):
    raise KeyError("sofa")


class Accounts:
    def log_in(self, user, password):
        raise KeyError("sofa")


@pytest.mark.parametrize(
    "start",
    [
        lambda: task.start(log_in, "ann", SECRET),
        lambda: task.start(partial(log_in, "ann"), SECRET, True),
        lambda: task.start(Accounts().log_in, "ann", SECRET),
    ],
    ids=["function", "partial", "method"],
)
def test_the_name_of_a_parameter_marks_a_secret(start, node, caplog):
    start()
    eventually(lambda: "Args: " in caplog.text)
    assert "Args: ['ann', '***'" in caplog.text
    assert SECRET not in f"{caplog.text} {copies(caplog.records)} {node.events.kept.since()}"


def test_the_name_of_a_parameter_marks_a_secret_in_the_request_to_an_agent(node, caplog):
    with pytest.raises(CallExit) as ended:
        agent.update(agent.start(dict), Accounts().log_in, SECRET)
    assert "('***',)" in caplog.text
    everything = f"{ended.value} {caplog.text} {copies(caplog.records)} {node.events.kept.since()}"
    assert SECRET not in everything


def test_an_argument_of_a_record_has_only_what_the_text_shows(caplog):
    class Refused(Exception):
        def __str__(self):
            return "refused"

    logger("otpy.node").error("%d%% of %r: %s", 5, ["a"], Refused(SECRET))
    assert caplog.messages == ["5% of ['a']: refused"]
    assert SECRET not in copies(caplog.records)


def test_events_hide_secrets_except_from_the_handlers_of_own_events(node):
    handled = {}
    for event in ("child_ended", "shop.login"):
        node.events.attach("test", event, handled.__setitem__)
    url = f"https://ann:{SECRET}@host"
    top = supervisor.start_link([supervisor.child_spec(Server, id=url)])
    process.exit(process.whereis("subject"), f"cannot reach {url}")
    node.events.emit("shop.login", user={"password": SECRET})
    eventually(lambda: len(handled) == 2)
    supervisor.stop(top)
    assert handled["shop.login"] == {"user": {"password": SECRET}}
    assert telemetry.plain(handled["shop.login"]) == {"user": {"password": "***"}}
    assert SECRET not in f"{handled['child_ended']} {node.events.kept.since()}"
