"""Who gets into the observer, and what they may do."""

import logging
import signal
import ssl
import subprocess
import urllib.request

import pytest

from otpy import observer as public
from otpy.observer._link import owner
from otpy.observer._serving import Place
from otpy.terms.errors import BadArgument
from otpy.testing import eventually
from otpy.tools.cli import main
from tests.helpers import needs
from tests.observer import shop

PATHS = ("/", "/processes", "/static/main.js", "/live/cluster", "/nothing", "/live/trace")


def test_obs_01_the_token_becomes_a_cookie_and_leaves_the_address(observe, two):
    one = observe(two)
    answer = one.request(f"/processes?match=a+b&{one.link.partition('?')[2]}")
    assert answer.status == 303
    assert answer.headers["Location"] == "processes?match=a+b"
    cookie = answer.headers["Set-Cookie"]
    assert "HttpOnly" in cookie
    assert "SameSite=strict" in cookie
    assert one.request("/", Cookie=cookie.partition(";")[0]).status == 200


def test_obs_01_and_obet_04_every_path_answers_401_without_it(observe, two):
    one = observe(two)
    assert [one.request(path).status for path in PATHS] == [401] * len(PATHS)
    assert one.request("/?token=guessed").status == 401
    name = f"otpy_observer_{one.port}"
    assert one.request("/", Cookie=f"{name}=9999999999.{'0' * 64}").status == 401
    assert one.request("/act/stop", "POST").status == 401


def test_obs_01_a_foreign_host_or_origin_answers_403(observer):
    assert observer.request("/", Host=f"localhost:{observer.port}").status == 200
    assert observer.request("/", Host="evil.example").status == 403
    own = f"http://127.0.0.1:{observer.port}"
    for host in ("[", "[x]", "a]:1"):
        assert observer.request("/", Host=host, Cookie="none=1").status in (400, 401, 403)
    assert observer.request("/", Origin=own).status == 200
    for origin in ("http://evil.example", "null", "http://127.0.0.1:1", "http://[", "http://[x]"):
        assert observer.request("/", Origin=origin).status == 403


def test_obs_01_a_link_on_another_site_works_for_one_who_is_in(observer):
    """A browser leaves out a strict cookie there; the answer asks for the same page again."""
    cross = {"Sec_Fetch_Site": "cross-site", "Cookie": "none=1"}
    answer = observer.request("/events?match=%22%3E", **cross)
    assert answer.status == 401
    again = f'content="0;url=http://127.0.0.1:{observer.port}/events?match=%22%3E"'
    assert again in answer.read().decode()


def test_obs_01_another_address_needs_a_certificate_or_consent(capsys):
    assert main(["observer", "--host", "0.0.0.0"]) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert "--insecure" in line
    Place(host="0.0.0.0", insecure=True).check()
    Place(host="0.0.0.0", certificate="file").check()
    Place(host="::1").check()


def test_obs_01_it_serves_https(observe, two, tmp_path):
    needs.program("openssl")
    certificate, key = tmp_path / "certificate.pem", tmp_path / "key.pem"
    subprocess.run(
        [
            *("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"),
            *("-nodes", "-subj", "/CN=localhost", "-addext", "subjectAltName=IP:127.0.0.1"),
            *("-keyout", key, "-out", certificate),
        ],
        check=True,
        capture_output=True,
    )
    one = observe(two, "--certificate", str(certificate), "--key", str(key))
    trusted = ssl.create_default_context(cafile=certificate)
    jar = urllib.request.HTTPCookieProcessor()
    browser = urllib.request.build_opener(jar, urllib.request.HTTPSHandler(context=trusted))
    with browser.open(one.link, timeout=30) as answer:
        assert answer.status == 200
        assert "token" not in answer.url
    (cookie,) = jar.cookiejar
    assert cookie.secure


def test_obs_01_a_wrong_cookie_of_the_cluster_is_told_once(observe, two):
    one = observe(two, cookie="another cookie, also long")
    one.enter()
    assert next(one.stream("cluster"))["page"] is None
    one.process.send_signal(signal.SIGINT)
    told = one.ends()
    assert told.count("the cookie is refused; set OTPY_COOKIE") == 1
    assert "handshake" not in told


def test_obs_02_it_changes_nothing_by_default(observer, two):
    pid = two.call("a", shop.pid_of, "orders")
    assert observer.act("stop", of=pid)[0] == 403
    assert observer.act("log-level", node="a@127.0.0.1", level="DEBUG")[0] == 403
    order = {"node": "a@127.0.0.1", "cron": "otpy_cron", "entry": "report", "how": "pause"}
    assert observer.act("cron", **order)[0] == 403
    assert observer.act("eval", node="a@127.0.0.1", expression="1")[0] == 403
    assert observer.request(f"/live/trace?of={pid}").status == 403
    assert two.call("a", shop.pid_of, "orders") == pid


def test_obs_02_allowed_actions_work_and_are_logged_with_who_did_them(observe, two):
    one = observe(two, "--allow", "stop, trace,log-level")
    one.enter()
    pid = two.call("b", shop.pid_of, "orders")
    assert "out of date" in one.act("stop", of=pid)[1]
    assert one.stop_process(pid) == (200, '{"done":true,"error":null}')
    new = eventually(lambda: (now := two.call("b", shop.pid_of, "orders")) != pid and now)
    assert one.stop_process(new, how="kill")[0] == 200
    eventually(lambda: two.call("b", shop.pid_of, "orders") != new)
    assert one.act("log-level", node="b@127.0.0.1", level="WARNING")[0] == 200
    assert two.call("b", shop.log_level) == "WARNING"
    assert one.act("log-level", node="b@127.0.0.1", level="INFO")[0] == 200
    assert '"done":false' in one.stop_process(pid)[1]
    who = f"{owner()} at 127.0.0.1, in the web observer, "
    lines = [line.partition(who)[2] for line in two.logs("b").splitlines() if who in line]
    assert lines == [
        f"stops {pid} ('orders')",
        f"kills {new} ('orders')",
        "sets the log level to WARNING",
        "sets the log level to INFO",
    ]


def test_obs_02_the_actions_work_on_a_node_that_evaluates_nothing(observe, own):
    own.call("b", shop.forbid, "eval")
    one = observe(own, "--allow", "stop,log-level")
    one.enter()
    pid = own.call("b", shop.pid_of, "orders")
    assert one.stop_process(pid) == (200, '{"done":true,"error":null}')
    assert one.act("log-level", node="b@127.0.0.1", level="INFO")[1] == '{"done":true,"error":null}'
    assert "expected one of" in one.act("log-level", node="b@127.0.0.1", level="ERROR")[1]
    own.call("b", shop.forbid, "stop")
    new = eventually(lambda: (now := own.call("b", shop.pid_of, "orders")) != pid and now)
    assert "older version" in one.stop_process(new)[1]


def test_obs_02_a_form_of_another_site_cannot_act(observe, two):
    one = observe(two, "--allow", "stop")
    one.enter()
    pid = two.call("a", shop.pid_of, "orders")
    order = f'{{"of":"{pid}"}}'
    assert one.request("/act/stop", "POST", order, Content_Type="text/plain").status == 415
    for body in ("[1]", "[" * 9_999):
        assert one.request("/act/stop", "POST", body, Content_Type="application/json").status == 400
    assert two.call("a", shop.pid_of, "orders") == pid


def test_obs_02_an_unknown_action_is_named(capsys):
    assert main(["observer", "--port", "0", "--allow", "eval"]) == 2
    assert logging.getLogger("otpy.mesh").filters == []
    assert "expected some of stop, trace, log-level" in capsys.readouterr().err


@pytest.mark.parametrize("port", ["-1", "65536"])
def test_a_port_that_cannot_be_is_refused(capsys, port):
    assert main(["observer", "--port", port]) == 2
    assert "expected a port from 0 to 65535" in capsys.readouterr().err


def test_a_node_without_a_host_is_refused(capsys):
    assert main(["observer", "--port", "0", "--node", "b"]) == 2
    assert "'b' is not a node name; expected a name such as" in capsys.readouterr().err


def test_obs_03_without_access_there_is_no_application():
    with pytest.raises(TypeError, match="access"):
        public.app()
    with pytest.raises(BadArgument, match="access=None"):
        public.app(access=None)
