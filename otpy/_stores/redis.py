"""URLs of Redis and Valkey, as redis-py, Django's cache and Celery write them."""

import re
from dataclasses import dataclass, field

from otpy._stores.route import Host
from otpy._stores.server_url import ServerUrl, Tls, Verification, merged, parsed
from otpy.terms.errors import BadArgument
from otpy.terms.secrets import trimmed

PORT, SENTINEL_PORT = 6379, 26379
SCHEME = r"(?i)((redis|valkey)(s|cache)?(\+(sentinel|socket|unix))?|sentinels?|unix|socket)://"
SECURE = ("rediss", "valkeys", "sentinels")
EXAMPLE = "redis://:PASSWORD@HOST:6379/0"
TLS_FILES = ("ssl_ca_certs", "ssl_certfile", "ssl_keyfile")
KNOWN = ", ".join(
    ["db", "master_name", "sentinel_password", *TLS_FILES, "ssl_cert_reqs", "ssl_check_hostname"]
)
# Options of other clients. otpy has its own timeouts, and one connection for each process.
IGNORED = (
    *("client_class", "client_name", "decode_responses", "health_check_interval", "protocol"),
    *("max_connections", "retry_on_timeout", "socket_connect_timeout", "socket_keepalive"),
    *("socket_timeout", "timeout"),
)


@dataclass(slots=True)
class RedisUrl:
    """A server, or its sentinels. An empty ``master`` stands for the only one that they watch."""

    hosts: list[Host]
    user: str = field(repr=False)  # without its colon, a password is taken for the user
    password: str = field(repr=False)
    db: int
    tls: Tls | None
    has_sentinels: bool
    master: str
    sentinel_user: str
    sentinel_password: str = field(repr=False)


def is_redis_url(text: str) -> bool:
    return re.match(SCHEME, trimmed(text)) is not None


def redis_url(url: object) -> RedisUrl:
    """Return what a URL says. Raises ``BadArgument``."""
    return parsed(url, _parse, EXAMPLE, lambda text: trimmed(text).strip("'\""))


def _parse(text: str) -> RedisUrl:
    texts = re.split(r"\s*[;,]\s*(?=[\w+]+://)", text)  # Celery's and Django's lists of servers
    if not all(map(is_redis_url, texts)):
        raise BadArgument("the scheme is none of redis, rediss, valkey, sentinel and unix")
    url, *others = map(ServerUrl.of, texts)
    has_sentinels = "sentinel" in url.scheme
    if url.scheme.endswith(("unix", "socket")):
        if url.authority or not url.path:
            raise BadArgument("a socket needs an absolute path, as in unix:///run/redis.sock")
        hosts, parts = [(url.path, 0)], list[str]()
    else:
        port = SENTINEL_PORT if has_sentinels else PORT
        hosts = [host for one in (url, *others) for host in one.hosts(port)]
        parts = [part for part in url.path.split("/") if part]
    pairs = (pair for one in (*reversed(others), url) for pair in one.options.items())
    options = url.options = merged(pairs)
    master = options.pop("master_name", "")
    if master and not has_sentinels:
        raise BadArgument("master_name= needs the scheme sentinel")
    if has_sentinels and parts and not parts[0].isdecimal():
        master = parts.pop(0)
    db = options.pop("db", None) or options.pop("virtual_host", None) or "/".join(parts) or "0"
    if not db.isdecimal():
        raise BadArgument("the database is not a number")
    sentinel = options.pop("sentinel_username", ""), options.pop("sentinel_password", "")
    tls = _tls(url, any(one.scheme.startswith(SECURE) for one in (url, *others)))
    url.check_rest(IGNORED, KNOWN)
    return RedisUrl(hosts, url.user, url.password, int(db), tls, has_sentinels, master, *sentinel)


def _tls(url: ServerUrl, has_secure_scheme: bool) -> Tls | None:
    if not (url.flag("ssl") or has_secure_scheme):
        if any(name.startswith("ssl_") for name in url.options):
            raise BadArgument("options of TLS need the scheme rediss")
        return None
    required = url.options.pop("ssl_cert_reqs", "required").lower().removeprefix("cert_")
    if required not in ("required", "optional", "none"):
        raise BadArgument("ssl_cert_reqs is none of required, optional and none")
    verification: Verification = "identity"
    if url.flag("ssl_check_hostname") is False:
        verification = "authority"
    return Tls(url.files(TLS_FILES), "none" if required == "none" else verification)
