"""The options of ``otpy run``, each also as an environment variable.

``--shutdown`` is ``OTPY_SHUTDOWN``. An option on the command line wins. There is no option for the
cookie, because other users would see it in the list of processes.

Values come from files that were edited on Windows, and from mounted secrets. So blanks, line ends
and a byte-order mark around a value do not count, nor does the letter case of a fixed word.
"""

import argparse
import difflib
import ipaddress
import logging
import os
import re
import secrets
import socket
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from copy import copy
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path
from typing import Annotated, Any, Literal, NoReturn, get_args, get_origin

from msgspec.structs import fields, replace

from otpy._cluster.options import NodeOptions
from otpy._distribution._listing import CLUSTER_VARIABLE, cluster_options, is_none
from otpy._distribution._machines.dialing import MAX_PORT
from otpy._distribution.cookie import COOKIE_VARIABLES, GIVE_COOKIE, cookie_of, stored_cookie
from otpy._distribution.directory import NoDirectory, user_directories
from otpy._distribution.start import OtherNodes
from otpy._runtime.arguments import typed_path
from otpy._system.files import is_mounted_read_only
from otpy._system.journal import print_to_stderr
from otpy.discovery import Dns, Gossip, LocalDirectory, Static
from otpy.supervisor import STRATEGIES
from otpy.terms.defaults import SWITCH_INTERVAL
from otpy.terms.errors import BadArgument, NodeError
from otpy.terms.names import is_node_name
from otpy.terms.secrets import trimmed, without_any
from otpy.terms.texts import suggestion
from otpy.terms.values import all_in_seconds, is_list, is_tuple
from otpy.tools.look.text import clean
from otpy.tools.parser import NO, YES, BaseParser
from otpy.tools.run.pipe import MISUSED

LOG = logging.getLogger("otpy.run")
LOOPBACK = "127.0.0.1"
LEVELS = ("debug", "info", "warning", "error", "critical")
SYNONYMS = {"warn": "warning", "fatal": "critical"}  # as in ``logging``
FORMATS = ("text", "json", "raw")
EPILOG = """\
exit codes: 0 stopped by a signal or finished, 1 the tree gave up, 2 usage error,
3 it did not start, 4 the stop cut work short or lost data, 5 because of --exit-on-orphan,
128+N ended at once by signal N.

SIGQUIT, or SIGINT during a stop, ends the program at once; a SIGINT within 0.25 s of another is
ignored, and so is a further SIGTERM.
SIGUSR1 writes what each process is doing to stderr. A child that hangs in init is
killed 2 s before --shutdown is over, so that the others have time to stop.

With --nodes, a node that dies is restarted after a second. If one dies more than 3 times in a
row, each time within 5 s of its start, all nodes stop with exit code 1.

For a cluster on several hosts, set OTPY_CLUSTER to the URL of a PostgreSQL or MySQL database.
The nodes then need no --name, --port or --discovery, but they do need the same OTPY_COOKIE.
Where the hosts cannot reach each other, set OTPY_CLUSTER=none.

The cookie comes from OTPY_COOKIE, from the file OTPY_COOKIE_FILE, or from ~/.otpy/cookie.
Neither it nor the URL has an option, because ps would show them to other users.
"""


class Options(argparse.Namespace):
    target: str
    name: str | None
    host: str | None
    port: int | None
    discovery: list[Any] | None
    cluster: Any = None  # set only by ``otpy.run``, because the command has no such flag
    beam: str | OtherNodes | None
    state_dir: Path | None
    directory: Path | None
    strategy: Any
    max_restarts: int | None
    max_seconds: float | None
    min_nodes: int
    ready_timeout: float
    shutdown: float
    drain: float
    ops: tuple[str, int] | None
    log_level: str
    log_format: str
    nodes: int
    first_name: str | None = None  # with ``--nodes``, the first node's name without its host
    first_port: int | None = None  # with ``--nodes``, the first node's port
    base_name: str | None = None  # with ``--nodes``, the nodes' common name without the numbers
    pyproject: bool
    exit_on_orphan: bool
    # Only ``otpy lead`` has the rest.
    stop_signal: int
    forward: frozenset[int]
    ttl: float
    once: bool
    has_lease_time_flag: bool


# The values. Each function raises ``ValueError`` with what it expected.


def whole(least: int) -> Callable[[str], int]:
    def convert(text: str) -> int:
        if not (text.isascii() and text.isdecimal() and int(text) >= least):
            raise ValueError(f"expected a whole number of at least {least}")
        return int(text)

    return convert


def port_of(text: str) -> int:
    if not (text.isascii() and text.isdecimal() and int(text) <= MAX_PORT):
        raise ValueError(f"expected a port from 0 to {MAX_PORT}")
    return int(text)


def seconds_of(text: str) -> float:
    try:
        seconds = float(text)
    except ValueError:
        seconds = -1.0
    if not 0 <= seconds < float("inf"):
        raise ValueError("expected seconds, as in 8 or 0.5")
    return seconds


def period_of(text: str) -> float:
    if seconds_of(text) == 0:
        raise ValueError("expected seconds above 0")
    return float(text)


def limit_of(text: str) -> float:
    return float("inf") if text.lower() in ("inf", "infinity") else seconds_of(text)


def truth_of(text: str) -> bool:
    if text.lower() not in (*YES, *NO):
        raise ValueError("expected true or false")
    return text.lower() in YES


def or_none(convert: Callable[[str], Any]) -> Callable[[str], Any]:
    return lambda text: None if text.lower() == "none" else convert(text)


def address_of(text: str) -> tuple[str, int]:
    host, _, port = text.rpartition(":")
    if not host or not port:
        raise ValueError("expected HOST:PORT, as in 127.0.0.1:8080")
    return host.strip("[]"), port_of(port)


def host_of(text: str) -> str:
    host, _, port = text.rpartition(":")
    try:
        return str(ipaddress.ip_address(text.removeprefix("[").removesuffix("]")))
    except ValueError:
        pass
    if host and port.isdecimal():
        raise ValueError(f"expected an address without a port; add --port {port}")
    if not text.strip() or ":" in text or "[" in text or "]" in text:
        raise ValueError("expected an address or a name of this machine")
    return text


def node_name(text: str) -> str:
    """Return the name of a node, with or without its host."""
    short, at, host = text.partition("@")
    if not is_node_name(text if at else f"{text}@{LOOPBACK}"):
        raise ValueError("expected a name such as app or app@10.0.0.5, without a space")
    return f"{short}@{host_of(host)}" if at else text


def folder_of(text: str) -> Path:
    path = typed_path(text)
    above = next((one for one in (path, *path.absolute().parents) if os.path.lexists(one)), path)
    if not above.is_dir():
        raise ValueError(f"expected a folder, but {above} is not one")
    if not os.access(above, os.W_OK | os.X_OK):
        why = "on a read-only file system" if is_mounted_read_only(above) else "not writable"
        raise ValueError(f"expected a folder to write to, but {above} is {why}")
    return path


def one_of(names: Sequence[str]) -> Callable[[str], str]:
    def convert(text: str) -> str:
        word = text.lower().replace("-", "_")
        word = SYNONYMS.get(word, word)
        if word not in names:
            raise ValueError(f"expected {', '.join(names[:-1])} or {names[-1]}")
        return word

    return convert


def strategy_of(text: str) -> Any:
    """Return a discovery strategy. Raises ``NodeError`` if it needs a package that is missing."""
    kind, _, rest = text.partition(":")
    kind = kind.lower()
    if kind == "local" and not rest:
        return LocalDirectory()
    if kind == "gossip" and not rest:
        return Gossip()
    if kind == "dns":
        name, _, port = rest.rpartition(":")
        if name and port.isdecimal() and 0 < int(port) <= MAX_PORT:
            return Dns(name, int(port))
        raise ValueError("expected dns:NAME:PORT, as in dns:app.svc:9100")
    entries = [entry.strip() for entry in rest.split(",") if entry.strip()]
    if kind == "static" and entries:
        for entry in entries:
            try:
                Static([entry])
            except BadArgument:
                expected = "expected static:app@HOST:PORT,..., each with its port"
                raise ValueError(f"{expected}, but one is {entry!r}") from None
        return Static(entries)
    raise ValueError("expected local, gossip, dns:NAME:PORT or static:app@HOST:PORT,...")


def strategies_of(text: str) -> list[Any]:
    # A blank after a comma is inside a list if a node follows it, and not the next strategy.
    joined = re.sub(r"(,|\bstatic:)\s+(?=[^\s:]+@)", r"\1", text, flags=re.IGNORECASE)
    return [strategy_of(trimmed(part)) for part in joined.split()]


# The options and their variables.


@dataclass(frozen=True, slots=True)
class Option:
    flag: str
    metavar: str
    help: str
    convert: Callable[[str], Any]
    default: Any = None
    more: dict[str, Any] = field(default_factory=dict[str, Any])

    @property
    def attribute(self) -> str:
        return self.flag.removeprefix("--").replace("-", "_")

    @property
    def variable(self) -> str:
        """The environment variable: ``OTPY_LOG_LEVEL`` for ``--log-level``."""
        return f"OTPY_{self.attribute.upper()}"


# The placeholder and the converter for each type of a node's option.
TEXT_FORMS: dict[Any, tuple[str, Callable[[str], Any]]] = {
    float: ("S", limit_of),
    bool: ("true|false", truth_of),
    int: ("N", whole(0)),
    int | None: ("N|none", or_none(whole(0))),
    float | None: ("S|none", or_none(limit_of)),
}
OWN_OPTIONS = (
    Option("--name", "NAME", "this node's name, app@HOST; by default made from MODULE", node_name),
    Option("--host", "ADDRESS", "the address to listen on", host_of),
    Option("--port", "PORT", "the port to listen on; by default any free one", port_of),
    Option(
        "--discovery",
        "HOW",
        "how nodes find each other: local (the default), gossip, dns:NAME:PORT or "
        "static:app@HOST:PORT,...; may be repeated",
        strategies_of,
        more={"action": "append"},
    ),
    Option(
        "--beam",
        "MODULE:NAME",
        "a Beam object: connect with Erlang and Elixir nodes, too",
        str,
    ),
    Option("--state-dir", "FOLDER", "where names with a quorum keep their state", folder_of),
    Option(
        "--strategy",
        "S",
        "the restart strategy for a list of children (one_for_one)",
        one_of(STRATEGIES),
    ),
    Option("--max-restarts", "N", "restarts allowed within --max-seconds (3)", whole(0)),
    Option("--max-seconds", "S", "the period for --max-restarts (5)", period_of),
    Option(
        "--min-nodes", "N", "start the tree once this many nodes are connected (1)", whole(0), 1
    ),
    Option("--ready-timeout", "S", "how long to wait for them (60)", seconds_of, 60.0),
    Option("--shutdown", "S", "how long the whole stop may take (8)", seconds_of, 8.0),
    Option(
        "--drain",
        "S",
        "how long to keep serving after a signal, while /readyz fails (0)",
        seconds_of,
        0.0,
    ),
    Option(
        "--ops",
        "HOST:PORT",
        "serve /livez, /readyz, /startupz, /problemz and /metrics at this address",
        address_of,
    ),
    Option(
        "--log-level", "LEVEL", "debug, info (the default), warning, error", one_of(LEVELS), "info"
    ),
    Option(
        "--log-format",
        "FORMAT",
        "text (the default), json, or raw: text that is neither indented nor escaped",
        one_of(FORMATS),
        "text",
    ),
    Option("--nodes", "N", "run this many OS processes as nodes of one cluster (1)", whole(1), 1),
)
# An abbreviation that was unique among these keeps its meaning when flags are added.
FIRST_FLAGS = ("--help", *(option.flag for option in OWN_OPTIONS))


def node_options() -> Iterator[Option]:
    for one in fields(NodeOptions):
        if get_origin(one.type) is Annotated:
            kind, text = get_args(one.type)
            if get_origin(kind) is Literal:
                metavar, convert = "|".join(get_args(kind)), one_of(get_args(kind))
            else:
                metavar, convert = TEXT_FORMS[kind]
            default = f"{one.default:g}" if type(one.default) is float else str(one.default).lower()
            flag = f"--{one.name.replace('_', '-')}"
            yield Option(flag, metavar, f"{text} ({default})", convert, one.default)


OPTIONS = (
    *OWN_OPTIONS,
    Option("--directory", "FOLDER", "where the nodes of this host find each other", folder_of),
    Option(
        "--switch-interval",
        "S",
        f"how long a computing thread keeps the GIL ({SWITCH_INTERVAL:g})",
        period_of,
    ),
    Option(
        "--pyproject",
        "true|false",
        "take the name and environment of an Application class from pyproject.toml (true)",
        truth_of,
        True,
    ),
    Option(
        "--exit-on-orphan",
        "true|false",
        "stop and exit with 5 if code of a lost term still runs after --orphan-grace (false)",
        truth_of,
        False,
    ),
    Option("--cluster-name", "NAME", "separates applications with one OTPY_CLUSTER", str, ""),
    *node_options(),
)
PYTHONS_SWITCH_INTERVAL = 0.005  # seconds
PORT_VARIABLE = "OTPY_PORT"
NODE_VARIABLE = "OTPY_NODE"  # the commands that look at a cluster read it
# Kubernetes sets such variables for a service called "otpy": OTPY_PORT=tcp://10.0.0.1:80.
SERVICE_URL = re.compile(r"(tcp|udp|sctp)://")


class Parser(BaseParser):
    options: tuple[Option, ...] = OPTIONS

    def __init__(self, prog: str = "otpy run", **options: Any) -> None:
        super().__init__(prog, **options)
        self.hint = f"'{prog} --help' lists the options"
        self.given: set[str] = set()  # the flags that the command line has

    def fail(self, message: str) -> NoReturn:
        print_to_stderr(f"{self.prog}: {message.removeprefix('argument ')}")
        sys.exit(MISUSED)


def parse(words: Sequence[str], environment: Mapping[str, str]) -> Options:
    """Return the options of a command line. Raises ``SystemExit`` for a wrong one."""
    parser = Parser(
        description="Run a supervision tree until a signal stops it.",
        epilog=EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "target",
        metavar="MODULE:NAME",
        nargs="?",  # so that a misspelt option is reported first
        help="a list of children, a Supervisor or Application class, or a function without "
        "arguments that returns one of these; or the name of an application in pyproject.toml",
    )
    return parse_with(parser, words, environment, "MODULE:NAME", "worker:children")


def parse_with(
    parser: Parser, words: Sequence[str], environment: Mapping[str, str], target: str, example: str
) -> Options:
    """Add the options to a parser that has the argument ``target``, and parse as ``parse`` does."""
    for option in parser.options:
        parser.add_argument(
            option.flag,
            metavar=option.metavar,
            help=f"{option.help} [{option.variable}]",
            **option.more,
        )
    words = [trimmed(word) if _is_flag(word) else word for word in words if word != "\r"]
    words = [_written_out(word, after, parser) for word, after in pairwise([*words, ""])]
    # Without this check, argparse would accept --cluster as an abbreviation of --cluster-name.
    if any(word.partition("=")[0] == "--cluster" for word in words):
        parser.error(
            "there is no option --cluster, as ps would show the password; set OTPY_CLUSTER"
        )
    options = Options()
    _, unknown = parser.parse_known_args(words, options)
    if unknown:
        parser.error(_unknown(unknown[0], target, parser))
    options.target = trimmed(options.target or "")
    if not options.target:
        parser.error(f"expected {target}, as in {example}; {parser.hint}")
    for option in parser.options:
        given: str | list[str] | None = getattr(options, option.attribute)
        text = " ".join(given) if isinstance(given, list) else given
        source = f"{option.flag} "
        if text is None:
            source, text = f"{option.variable}=", environment.get(option.variable, "")
            if not trimmed(text) or SERVICE_URL.match(text):
                setattr(options, option.attribute, option.default)
                continue
        else:
            parser.given.add(option.flag)
        value = trimmed(text)
        try:
            is_path = option.convert is folder_of and value
            setattr(options, option.attribute, option.convert(text if is_path else value))
        except (ValueError, NodeError) as error:
            parser.error(clean(without_any(f"{source}{value or repr(value)}: {error}", [value])))
    return options


def parse_keywords(
    target: str, given: Mapping[str, Any], environment: Mapping[str, str]
) -> Options:
    """Parse the keyword arguments of ``otpy.run``, as ``parse`` does for a command line."""
    known = {option.attribute: option for option in OPTIONS}
    words, objects = [target], dict[str, Any]()
    for key, value in all_in_seconds(given).items():
        if key == "log_level" and isinstance(value, int):
            value = logging.getLevelName(value)
        parts: Any = value if is_list(value) or is_tuple(value) else [value]
        if key == "cluster":
            objects[key] = value
        elif key not in known:
            hint = "; set OTPY_COOKIE" if key == "cookie" else suggestion(key, known)
            Parser().error(f"otpy.run has no option {key}={hint}")
        elif value is None and not known[key].metavar.endswith("|none"):
            continue
        elif key in ("discovery", "beam") and not any(isinstance(one, str) for one in parts):
            objects[key] = value if key == "beam" else list(parts)
        else:
            words.append(f"{known[key].flag}={' '.join(map(str, parts))}")
    return Options(**vars(parse(words, environment)) | objects)


def _is_flag(word: str) -> bool:
    return trimmed(word).startswith("-") and "=" not in word


def _written_out(word: str, after: str, parser: Parser) -> str:
    """Return a word without its short forms: ``--hidden``, ``--no-watchdog``, ``--shut``."""
    switches = [option.flag for option in parser.options if option.convert is truth_of]
    if word in switches and trimmed(after).lower() not in (*YES, *NO):
        return f"{word}=true"
    if word.startswith("--no-") and (flag := word.replace("no-", "", 1)) in switches:
        return f"{flag}=false"
    flag, equals, value = word.partition("=")
    found = [one for one in FIRST_FLAGS if one.startswith(flag)]
    return f"{found[0]}{equals}{value}" if flag.startswith("--") and len(found) == 1 else word


def _unknown(word: str, target: str, parser: Parser) -> str:
    flag = word.partition("=")[0]
    if not flag.startswith("-"):
        return f"{word!r} is one word too many; expected a single {target}, and options"
    close = difflib.get_close_matches(flag, [option.flag for option in parser.options], 1)
    return f"there is no option {flag}; {f'did you mean {close[0]}?' if close else parser.hint}"


def misspelt(environment: Mapping[str, str], options: Sequence[Option] = OPTIONS) -> list[str]:
    """Return a warning for each variable whose name is almost that of an option's."""
    others = (*COOKIE_VARIABLES, CLUSTER_VARIABLE, NODE_VARIABLE)
    known = [*(option.variable for option in options), *others]
    names = [name.removeprefix("OTPY_") for name in known]
    found: list[str] = []
    for variable, value in sorted(environment.items()):
        name = trimmed(variable).upper()  # the first one of a file may have a byte-order mark
        if not name.startswith("OTPY_") or variable in known or SERVICE_URL.match(value):
            continue
        close = difflib.get_close_matches(name.removeprefix("OTPY_"), names, 1, 0.8)
        if close:
            found.append(f"{clean(variable)} has no effect; did you mean OTPY_{close[0]}?")
    return found


def unusual_paths(options: Options) -> list[str]:
    """Return a warning if the state is in a folder whose name has a line end or a literal ``~``."""
    text = str(options.state_dir or "")
    meant = os.path.expanduser(trimmed(text))
    if text == meant:
        return []
    return [f"--state-dir {text!r} exists and is used; to use {meant!r}, stop and move it there"]


def for_node(options: Options, number: int) -> Options:
    """Return the options of one of several ``--nodes``: its own name and ports."""
    if options.nodes > 1:
        short, at, host = (options.name or "app").partition("@")
        options.base_name = short if options.name else _module_name(options)
        options.first_name = f"{short}-1"
        options.first_port = options.port = _port_of(options)
        options.name = f"{short}-{number}{at}{host}"
        if options.port:
            options.port += number - 1
        if options.ops is not None and options.ops[1]:
            options.ops = (options.ops[0], options.ops[1] + number - 1)
    return options


def _port_of(options: Options) -> int | None:
    """Return ``--port``, or else the port at which DNS discovery expects to find this node."""
    if options.port is not None:
        return options.port
    return next((one.port for one in options.discovery or [] if isinstance(one, Dns)), None)


def level_of(options: Options) -> int:
    return logging.getLevelNamesMapping()[options.log_level.upper()]


# The name and the options of the node.


def node_arguments(options: Options, beam: OtherNodes | None = None) -> tuple[str, NodeOptions]:
    """Return the name and the options of the node. Raises ``BadArgument``."""
    if not (setting := cluster_options(vars(options))):
        return _discovering(options, beam)
    # Imported late, so that a node without a ``cluster`` does not load the database code.
    from otpy._joining.setting import check_setting, has_table

    check_setting(NodeOptions(**setting, discovery=options.discovery))
    if has_table(setting["cluster"]):
        chosen = _node_options(options, beam, cookie=cookie_of(os.environ), port=options.port or 0)
    else:
        name, chosen = _discovering(options, beam)
        if options.directory is not None:
            chosen = replace(chosen, discovery=None, directory=options.directory)
        if chosen.cookie is None and not is_none(setting["cluster"]):
            # Without a cookie, the node joins no cluster, and refuses the features that need one.
            return name, replace(chosen, cluster=None)
        if chosen.cookie is None:  # ``cluster="none"`` explicitly allows the node to run alone
            chosen = replace(chosen, cookie=secrets.token_hex(32), discovery=[])
    return options.name or _module_name(options), replace(chosen, **setting)


def _node_options(options: Options, beam: OtherNodes | None, **completed: Any) -> NodeOptions:
    has_own_interval = sys.getswitchinterval() != PYTHONS_SWITCH_INTERVAL  # set by the program
    interval = options.switch_interval or (None if has_own_interval else SWITCH_INTERVAL)
    return NodeOptions.among(
        vars(options) | completed | {"beam": beam, "switch_interval": interval}
    )


def _discovering(options: Options, beam: OtherNodes | None) -> tuple[str, NodeOptions]:
    """Return the name and the options of a node that finds its peers without a database table."""
    found = options.discovery or []
    name = name_of(options, local=all(isinstance(one, LocalDirectory) for one in found))
    has_dns = any(isinstance(one, Dns) for one in found)
    if has_dns and options.first_name is not None:
        found = _seeking_first_nodes(options, name.partition("@")[2])
    if options.directory is not None:
        others = [one for one in found if not isinstance(one, LocalDirectory)]
        found = [LocalDirectory(options.directory), *others]
    alone = not found and options.nodes == 1 and options.min_nodes <= 1 and _runs_alone()
    completed = {
        "cookie": cookie_of(os.environ) or (_own_cookie() if alone else _shared_cookie(options)),
        "port": _port_of(options) or 0,
        "directory": None,
        "discovery": [] if alone else found or None,
    }
    chosen = _node_options(options, beam, **completed)
    if has_dns:
        base_name = _module_name(options) if options.name is None else options.base_name
        chosen = replace(chosen, base_name=base_name)
    return name, chosen


def _seeking_first_nodes(options: Options, host: str) -> list[Any]:
    """Return the discovery strategies for a node that is one of several ``--nodes``.

    DNS leads only to the first node of each host, so the strategies look for that node's name.
    """
    strategies = [copy(one) for one in options.discovery or []]
    for one in strategies:
        if isinstance(one, Dns):
            one.basename = options.first_name
    # Add this host's first node explicitly, because DNS may not list this host yet.
    if options.first_port:
        strategies.append(Static([f"{options.first_name}@{host}:{options.first_port}"]))
    return strategies


def _runs_alone() -> bool:
    """Return True, and warn, if there is no folder in which local nodes could find each other."""
    try:
        user_directories()
    except NoDirectory as error:
        LOG.warning(
            "this node runs alone: it finds no other nodes, and `otpy ls` does not find it, "
            "because %s. For a cluster give --discovery, or set TMPDIR to a writable folder, or "
            "OTPY_CLUSTER to the URL of your database",
            error.why,
        )
        return True
    return False


def _shared_cookie(options: Options) -> str | None:
    """Return the user's cookie; None if there is none, and no option asks for a cluster."""
    try:
        return users_cookie()
    except BadArgument as error:
        asking = ("name", "host", "port", "discovery", "directory", "state_dir", "beam")
        if any(map(vars(options).get, asking)) or max(options.nodes, options.min_nodes) > 1:
            raise
        LOG.warning("this node is in no cluster, and `otpy ls` does not find it: %s", error)
        return None


def _own_cookie() -> str:
    """Return the user's cookie, or a random one for a node that runs alone and cannot store any."""
    try:
        return users_cookie()
    except BadArgument as error:
        LOG.warning("this node has a random cookie: %s", error)
        return secrets.token_hex(32)


def name_of(options: Options, local: bool) -> str:
    """Return the node's name. Without ``--name`` it has the module's name and the process's id."""
    given = options.name
    if given is not None and "@" in given:
        return given
    module = _module_name(options)
    host = options.host or (LOOPBACK if local else own_address(given or module))
    return f"{given}@{host}" if given else f"{module}-{os.getpid()}@{host}"


def _module_name(options: Options) -> str:
    return options.target.partition(":")[0].rpartition(".")[2]


def own_address(short: str) -> str:
    """Return this host's address, by its name. Raises ``BadArgument``."""
    try:
        address = socket.gethostbyname(socket.gethostname())
        if not ipaddress.ip_address(address).is_loopback:
            return address
    except OSError:
        pass
    raise BadArgument(
        "the address by which other hosts reach this one is not known: give "
        f"--name {short}@ADDRESS, or --host ADDRESS"
    )


def users_cookie() -> str:
    try:
        return stored_cookie()
    except NodeError as error:
        text = str(error).replace(GIVE_COOKIE, "set OTPY_COOKIE or OTPY_COOKIE_FILE")
        raise BadArgument(text) from None
