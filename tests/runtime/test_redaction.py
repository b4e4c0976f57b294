"""Secrets are left out of the texts of values, errors and log records."""

import logging
from dataclasses import dataclass

import pytest

from otpy import BadArgument, Crash, StoreError
from otpy._runtime.logger import logger
from otpy.terms.secrets import redacted, trimmed, without
from otpy.terms.texts import shown, shown_address, text_of, traceback_of

HEAD, TAIL = "Kq7vTz9", "Lm2Wx4"
ODD = [f"{HEAD}{odd}{TAIL}" for odd in ("", *"/%@:#?&=, '\"\\\n")] + [f"123/{HEAD}{TAIL}"]
URL = f"postgresql://app:{HEAD}{TAIL}@db/jobs"
ADDRESSES = [
    "postgresql://app:{}@db/jobs",
    "\ufeff postgresql+psycopg://app:{}@db:5432/jobs\n",
    "postgresql:/app:{}@db/jobs",
    "postgresql//app:{}@db/jobs",
    "https://root:{}@[::1]:2379",
    "host=db password={} user=app",
    "password = {}",
]


@dataclass
class Settings:
    token: str
    retries: int = 3


def has_secret(text):
    return HEAD in text or TAIL in text


@pytest.mark.parametrize("address", ADDRESSES)
def test_no_part_of_a_password_is_shown_whatever_characters_it_has(address):
    for password in ODD:
        given = address.format(password)
        assert not has_secret(shown_address(given)), given
        assert not has_secret(shown_address([given])), given
        assert not has_secret(shown(("child", {"ledger": given}))), given
        assert not has_secret(shown([given])), given
        assert not has_secret(without(f'invalid token: "{password}"', given)), given
    assert without(f"port={HEAD}", address.format(f"{HEAD}/{TAIL}")) == "port=***"


@pytest.mark.parametrize(
    "address",
    [
        f"app:{HEAD}@db/jobs",
        f"postgresql://app:{HEAD}",
        f"https://{HEAD}@consul:8500",
        f"{HEAD}@consul:8500",
        f"http://consul:8500?token={HEAD}",
        f"postgresql://db/jobs?sslpassword={HEAD}&user=app",
        URL.encode(),
    ],
)
def test_an_address_hides_whatever_may_be_a_secret(address):
    assert not has_secret(shown_address(address))


@pytest.mark.parametrize(
    "value",
    [
        {"password": HEAD},
        {"DB_PASSWORD": HEAD.encode()},
        {"headers": {"Authorization": f"Bearer {HEAD}"}},
        {"user": f"root:{HEAD}"},
        Settings(HEAD),
        ValueError(f"cannot reach {URL}: refused"),
        ValueError(f"cannot reach https://api/v1?access_token={HEAD}"),
    ],
)
def test_a_secret_is_recognized_by_its_place(value):
    assert not has_secret(shown(value) + text_of(value))


def test_a_cut_does_not_uncover_a_password():
    for most in range(1, 140):
        assert HEAD[:2] not in shown(["x" * 20, "y" * 15 + f" {URL} " + "z" * 200], most)
        assert HEAD[:2] not in shown([URL * 9], most)
        assert HEAD[:2] not in text_of(URL * 9, most)


@pytest.mark.parametrize(
    "text",
    [
        "http://127.0.0.1:2379: no answer for app@10.0.0.1",
        "['http://127.0.0.1:2379: no answer for app@10.0.0.1']",
        "expected postgresql://USER@HOST/DATABASE, or static:app@HOST:PORT",
        "Etcd(password=...): expected password= as well",
        "Lease(token=17, password=None, cookie='')",
        "{'server': 'app@10.0.0.1:9100', 'url': 'http://[::1]:80/a'}",
        "unexpected token: 'if' in jobs:report@2026-01-01T09:00",
    ],
)
def test_other_texts_stay_as_they_are(text):
    assert redacted(text) == text


def test_the_rest_of_an_address_stays_readable():
    assert shown(URL) == "'postgresql://app:***@db/jobs'"
    assert shown_address(f"host=db password={HEAD} user=app") == "'host=db password=*** user=app'"


def test_errors_crashes_and_log_records_have_no_secret(caplog):
    try:
        try:
            raise OSError(f"cannot reach {URL}")
        except OSError as cause:
            raise RuntimeError("no database") from cause
    except RuntimeError as error:
        with caplog.at_level(logging.ERROR):
            logger("otpy.test").exception("%s and %r failed", URL, [URL])
        texts = [traceback_of(error), Crash.of(error).traceback_text, caplog.text]
    texts += [str(BadArgument(f"not {URL}")), repr(StoreError(URL))]
    assert all("app:***@db" in text and not has_secret(text) for text in texts)


def test_trimming_removes_what_a_file_puts_around_a_value():
    assert trimmed("\ufeff a b\r\n") == trimmed(" \ufeffa b\t") == "a b"
