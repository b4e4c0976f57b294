"""Which server a URL names, and how strictly its certificate is checked. Nothing connects."""

import ssl

import pytest

from otpy._stores.http import endpoints_of
from otpy._stores.mysql import mysql_url
from otpy._stores.redis import redis_url
from otpy.terms.errors import BadArgument
from tests.helpers.servers.certificates import certificate


@pytest.mark.parametrize(
    ("urls", "port", "tls", "meant"),
    [
        ("a, b:7\nhttps://c/x/,", 5, False, "http://a:5 http://b:7 https://c:5/x"),
        (["a", "http://b"], None, True, "https://a:443 http://b:80"),
        ("a,http://b,unix:///c", 5, "always", "https://a:5 https://b:5 unix:///c"),
        ("[::1]:7,unix:///a.sock", 5, True, "https://[::1]:7 unix:///a.sock"),
    ],
)
def test_an_http_address_gets_the_scheme_and_port_that_it_lacks(urls, port, tls, meant):
    found = endpoints_of("Store", urls, port, tls)
    assert [(str(one), one.tls) for one in found] == [(u, "https" in u) for u in meant.split()]


@pytest.mark.parametrize(
    "url",
    ["", "a:x", "u@a", ":p@a", "a?t=1", "a#b", "ftp://a", "http://", "unix://", "unix://a/b"],
)
def test_a_bad_http_address_is_refused_with_a_hint_if_it_may_hold_a_secret(url):
    with pytest.raises(BadArgument, match="expected a URL") as raised:
        endpoints_of("Store", url, 5, False)
    assert ("option of its own" in str(raised.value)) == (url in ("u@a", ":p@a", "a?t=1"))


@pytest.mark.parametrize(("parse", "scheme"), [(mysql_url, "mysql"), (redis_url, "redis")])
def test_a_port_is_a_number_from_1_to_65535(parse, scheme):
    assert parse(f"{scheme}://:1,[::1]:65535/0").hosts == [("localhost", 1), ("::1", 65535)]
    for port in (0, 65536, "x"):
        with pytest.raises(BadArgument, match="port"):
            parse(f"{scheme}://a:{port}/0")


@pytest.mark.parametrize(
    ("query", "needs_tls", "verification"),
    [
        ("", False, "none"),
        *((f"ssl={word}", True, "none") for word in ("1", "True", "yes")),
        *((f"ssl={word}", False, None) for word in ("0", "False", "no")),
        ("ssl_disabled=1", False, None),
        ("sslmode=VERIFY-CA", True, "authority"),
        ("ssl_verify_cert=1", True, "identity"),
        ("ssl_verify_cert=1&ssl_check_hostname=0", True, "authority"),
        ("ssl_verify_identity=1", True, "identity"),
        ("ssl_mode=required&ssl_verify_identity=1", True, "identity"),
        ("ssl_mode=preferred&ssl=1", True, "none"),
        ("ssl=0&ssl_verify_cert=1", True, "identity"),
        ("ssl_mode=required&ssl_capath=.", True, "authority"),
    ],
)
def test_the_tls_options_of_mysql_decide_what_is_verified(query, needs_tls, verification):
    url = mysql_url(f"mysql://a/db?{query}")
    assert (url.needs_tls, url.tls and url.tls.verification) == (needs_tls, verification)


@pytest.mark.parametrize(
    ("url", "mode", "checks_name"),
    [
        ("redis://a?ssl=1", ssl.CERT_REQUIRED, True),
        ("redis://a,rediss://b", ssl.CERT_REQUIRED, True),
        ("rediss://a?ssl_check_hostname=no", ssl.CERT_REQUIRED, False),
        ("rediss://a?ssl_cert_reqs=CERT_NONE", ssl.CERT_NONE, False),
    ],
)
def test_the_tls_options_of_redis_decide_what_is_verified(url, mode, checks_name):
    context = redis_url(url).tls.context()
    assert (context.verify_mode, context.check_hostname) == (mode, checks_name)


def test_a_url_that_names_no_authority_trusts_those_of_the_system(tmp_path, monkeypatch):
    monkeypatch.setenv("SSL_CERT_FILE", str(certificate(tmp_path)))
    trusted = redis_url("rediss://a").tls.context().get_ca_certs()
    assert ((("commonName", "127.0.0.1"),),) in [one["subject"] for one in trusted]


def test_mysql_demands_the_least_of_the_listed_versions_of_tls():
    for versions, least in (("TLSv1.3", "TLSv1_3"), ("TLSv1.2,TLSv1.3", "TLSv1_2")):
        context = mysql_url(f"mysql://a/db?tls_version={versions}").tls.context()
        assert context.minimum_version == ssl.TLSVersion[least]


@pytest.mark.parametrize(
    ("parse", "url", "why"),
    [
        (redis_url, "rediss://a?ssl_cert_reqs=required&ssl_cert_reqs=none", "two different"),
        (redis_url, "rediss://a?ssl_cert_reqs=none,rediss://b?ssl_cert_reqs=required", "two diff"),
        (redis_url, "rediss://a?ssl_min_version=772", "'ssl_min_version' is not one of"),
        (mysql_url, "mysql://a/db?ssl_crl=crl.pem", "'ssl_crl' is not one of"),
        (mysql_url, "mysql://a/db?ssl_cipher=none-such", "none of the ciphers"),
        (mysql_url, "mysql://a/db?tls_version=TLSv1.1", "neither TLSv1.2 nor TLSv1.3"),
    ],
)
def test_a_tls_option_that_cannot_be_honoured_is_refused(parse, url, why):
    with pytest.raises(BadArgument, match=why):
        parse(url)


@pytest.mark.parametrize(
    "url",
    [
        "redis://:123?Hunter-Two@a/0",
        "redis://:123?Hunter-Two=x@a/0",
        "redis://Hunter/Two@a/0",
        "mysql://me:x@/Hunter@a/db",
        "postgresql://me:x@Hunter/Two@a/db",
        "postgresql://me:x?y@Hunter@a/db",
        "https://Hunter/Two@a",
    ],
)
def test_no_piece_of_a_misread_password_is_quoted_or_taken_for_a_host(url):
    parsers = {"redis": redis_url, "mysql": mysql_url}
    if url.startswith("postgresql"):
        parsers["postgresql"] = pytest.importorskip("otpy._stores.conninfo").conninfo_of
    parse = parsers.get(url.partition(":")[0], lambda url: endpoints_of("Store", url, 5, False))
    with pytest.raises(BadArgument, match="password") as raised:
        parse(url)
    assert "hunter" not in str(raised.value).lower()
