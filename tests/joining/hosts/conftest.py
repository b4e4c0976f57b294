"""Each test has its own hosts and its own database server."""

import subprocess
from contextlib import ExitStack
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from otpy.testing._namespaces import NoNamespaces, check_possible
from tests.helpers import needs
from tests.helpers.servers import postgres
from tests.joining.hosts.database import Database
from tests.joining.hosts.network import NFT, UNSHARE, Network


def skip_unless_it_runs(what, *words):
    tried = subprocess.run([*UNSHARE, *words], capture_output=True, text=True)
    if tried.returncode:
        pytest.skip(f"{what} cannot be used here: {tried.stderr.strip()}")


@pytest.fixture(scope="session")
def namespaces():
    try:
        check_possible()
    except NoNamespaces as error:
        pytest.skip(str(error))
    skip_unless_it_runs("namespaces of process ids", "cat", "/proc/1/task/1/children")


@pytest.fixture(scope="session")
def nftables(namespaces):
    needs.server(None if NFT else "there is no nft (Debian: apt-get install nftables)")
    table = "table ip test { chain out { type nat hook postrouting priority 0; masquerade; }; }"
    skip_unless_it_runs("nftables", NFT, table)


@pytest.fixture
def network(namespaces):
    # Pytest's folders are closed to PostgreSQL's user, and their paths are too long for sockets.
    with TemporaryDirectory(prefix="otpy-") as folder, ExitStack() as stack:
        Path(folder).chmod(0o755)
        made = Network(Path(folder), stack)
        yield made
        made.print_logs()


@pytest.fixture
def database(network):
    needs.server(postgres.MISSING)
    needs.program("openssl")
    return Database(network)
