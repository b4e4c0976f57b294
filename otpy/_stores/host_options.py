"""SQLAlchemy's way to name several hosts in the query of a URL: ``?host=a:5432&host=b:5432``."""

import re
from collections.abc import Iterable

from otpy._stores.route import is_socket_path
from otpy.terms.secrets import trimmed

# A host as it stands before the path of a URL. "::1" and "/cloudsql/p:r:i" do not match.
HOST = re.compile(r"(?:\[(?P<literal>[^\]]+)\]|(?P<name>[^:]*))(?::(?P<port>[0-9]*))?")


def listed_hosts(values: Iterable[str]) -> list[str]:
    return [host for value in values for host in map(trimmed, value.split(",")) if host]


def split_port(host: str) -> tuple[str, str]:
    found = HOST.fullmatch(host)
    if found is None:
        return host, ""
    return found["literal"] or found["name"], found["port"] or ""


def has_bad_port(host: str) -> bool:
    """Return whether a host is written as "name:port", but with something else for the port."""
    _, _, port = host.rpartition(":")
    has_port = host.count(":") == 1 or "]:" in host
    return has_port and not is_port(port) and not is_socket_path(host)


def is_port(text: str) -> bool:
    """Return whether a text is a valid port. An empty one stands for the default."""
    return not text or (text.isdecimal() and 0 < int(text) < 65536)
