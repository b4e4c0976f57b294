"""An error about a stored object says what to do if its class belongs to a library."""

import sys
from types import ModuleType

import pytest

from otpy._distribution.codec import DecodeError, decode, decode_exact, encode, encode_stored
from otpy._distribution.codec.naming import LIBRARY_ADVICE

RELEASE = """
from dataclasses import dataclass
from enum import Enum

@dataclass
class Reply:
    text: object
    tokens: int = 0

class Role(Enum):
    USER = 1

def count(): ...
"""


@pytest.fixture
def install(monkeypatch):
    """``install(source)`` replaces the module ``chat_library``, and returns the new one."""

    def install(source):
        module = ModuleType("chat_library")
        monkeypatch.setitem(sys.modules, module.__name__, module)
        exec(source, vars(module))
        return module

    return install


def error_of(read, data):
    with pytest.raises(DecodeError) as raised:
        read(data)
    return str(raised.value)


def circle(library):
    reply = library.Reply(None)
    reply.text = reply
    return reply


def test_an_unknown_field_has_the_advice_before_the_one_that_loses_data(install):
    data = encode_stored(install(RELEASE).Reply("hello", tokens=3))
    install(RELEASE.replace("tokens: int = 0", ""))
    error = error_of(decode_exact, data)
    assert "has the field 'tokens', which the class lacks on this node" in error
    assert f"deploy that here. {LIBRARY_ADVICE}. To lose what is stored" in error


@pytest.mark.parametrize(
    "make",
    [
        pytest.param(lambda library: library.Reply("hello"), id="object"),
        pytest.param(lambda library: [library.Reply(n) for n in range(100)], id="rows"),
        pytest.param(lambda library: library.Role.USER, id="enum"),
        pytest.param(circle, id="circle"),
    ],
)
def test_a_missing_class_has_the_advice(install, monkeypatch, make):
    data = encode_stored(make(install(RELEASE)))
    install("")
    assert error_of(decode_exact, data).endswith(f"with @formerly. {LIBRARY_ADVICE}")
    monkeypatch.delitem(sys.modules, "chat_library")
    assert error_of(decode_exact, data).endswith(f"its module here as well. {LIBRARY_ADVICE}")


def test_a_message_and_a_stored_function_get_no_such_advice(install):
    library = install(RELEASE)
    message, function = encode(library.Reply("hello")), encode_stored(library.count)
    install("")
    assert error_of(decode, message).endswith("declare a renaming with @formerly")
    assert error_of(decode_exact, function).endswith("declare a renaming with @formerly")


def test_a_class_of_otpy_gets_no_such_advice(install):
    data = encode_stored(install(RELEASE).Reply("hello"))
    error = error_of(decode_exact, data.replace(b"chat_library", b"otpy.unknown"))
    assert error == "otpy.unknown:Reply is not loaded on this node; import its module here as well"
