"""The command ``otpy observer``, which shows a cluster in a browser."""

import argparse
import logging
import os
import sys
from importlib.util import find_spec
from typing import Any

from otpy._distribution.cookie import cookie_of
from otpy._runtime.arguments import typed_path
from otpy.terms.errors import BadArgument, OtpyError
from otpy.terms.secrets import trimmed
from otpy.tools.look.connecting import where_to_look
from otpy.tools.look.errors import MISUSED, REFUSED, UNREACHED, WRONG_COOKIE
from otpy.tools.look.output import complain

INSTALL = "otpy observer needs two more packages: pip install 'otpy-actors[observer]'"
EPILOG = """\
Without --node or OTPY_CLUSTER the cluster of this machine and user is shown. The cookie comes
from OTPY_COOKIE, from the file OTPY_COOKIE_FILE, or from ~/.otpy/cookie.

The token in the link becomes a browser cookie that is valid for 30 days, even after a restart.
Requests without either get 401, and requests for an unknown host name get 403."""


def add_command(commands: Any) -> None:
    parser: argparse.ArgumentParser = commands.add_parser(
        "observer",
        help="show the cluster in a browser",
        description="Show a cluster in a browser. Open the link that is printed.",
        epilog=EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add(
        "--node",
        metavar="NAME",
        help="a node of the cluster, app@HOST:PORT; separate several with commas [OTPY_NODE]",
    )
    add("--host", type=_name, default="127.0.0.1", help="the address to serve on (127.0.0.1)")
    add("--port", type=int, default=4040, help="the port to serve on; 0 picks a free one (4040)")
    add("--certificate", type=_file, metavar="FILE", help="serve https with this certificate")
    add("--key", type=_file, metavar="FILE", help="the private key of the certificate")
    add(
        "--insecure",
        action="store_true",
        help="serve on an address other than loopback without a certificate",
    )
    add(
        "--alias",
        action="append",
        type=_name,
        default=[],
        metavar="NAME",
        help="another host name by which browsers reach the observer; may be repeated",
    )
    add(
        "--allow",
        default="",
        metavar="ACTIONS",
        help="actions to allow, from stop,trace,log-level,cron,tasks (none)",
    )


def _name(text: str) -> str:
    return trimmed(text).lower()


def _file(text: str) -> str:
    return str(typed_path(text))


def run_command(options: argparse.Namespace) -> int:
    """Serve until Ctrl-C; return the exit code."""
    if find_spec("starlette") is None or find_spec("uvicorn") is None:
        print(INSTALL, file=sys.stderr)
        return MISUSED
    from otpy.observer._serving import Place, serve

    place = Place(
        host=options.host,
        port=options.port,
        certificate=options.certificate,
        key=options.key,
        insecure=options.insecure,
        names=options.alias,
    )
    log, refused = logging.getLogger("otpy.mesh"), Refused()
    log.addFilter(refused)
    allow = [_name(one).replace("_", "-") for one in options.allow.split(",") if _name(one)]
    try:
        nodes = where_to_look(options.node, os.environ)
        serve(place, allow, _print_link, cookie=cookie_of(os.environ), **nodes)
    except (OtpyError, OSError) as error:
        complain("observer", str(error))
        return MISUSED if isinstance(error, BadArgument) else UNREACHED
    finally:
        log.removeFilter(refused)
    return 0


class Refused(logging.Filter):
    """Replaces what the mesh logs about a wrong cookie by one line."""

    logged = False

    def filter(self, record: logging.LogRecord) -> bool:
        if REFUSED not in record.getMessage():
            return True
        if not self.logged:
            self.logged = True
            complain("observer", WRONG_COOKIE)
        return False


def _print_link(link: str) -> None:
    print(f"Open {link}\nPress Ctrl-C to stop the observer.", flush=True)
