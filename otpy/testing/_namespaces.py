"""A network namespace for each node, connected to a bridge in another namespace.

The machine's own network is not changed. The bridge is in the fork server's namespace. Namespaces,
virtual cables (veth pairs) and the bridge vanish with the last process in them, however it ended.

A cut gives the sender a wrong hardware address for the receiver, so its packets leave and nothing
accepts them. Therefore neither side is notified, a single direction can be cut, and no firewall is
needed.
"""

import os
import shutil
import subprocess

from otpy._system.networks import HAS_NAMESPACES, network_of

COMMANDS = ("ip", "nsenter", "unshare")
APART = ("unshare", "--net")  # runs a command in a new network namespace
BRIDGE = "br0"
NOBODY = "02:ff:ff:ff:ff:ff"
MAX_NODES = 250  # nodes: their numbers are the last byte of their addresses
COMMAND_TIMEOUT = 10.0  # seconds for one command


class NoNamespaces(Exception):
    """Network namespaces cannot be created here; the text says why."""


def check_possible() -> None:
    """Raise ``NoNamespaces`` unless this process can create network namespaces."""
    if not HAS_NAMESPACES:
        raise NoNamespaces("network namespaces need Linux")
    if os.geteuid() != 0:
        raise NoNamespaces("network namespaces need root")
    missing = [command for command in COMMANDS if shutil.which(command) is None]
    if missing:
        raise NoNamespaces(f"not installed: {', '.join(missing)} (iproute2, util-linux)")
    made = f"link add {BRIDGE} type bridge\nlink add p0 type veth peer name q0\n"
    tried = _run([*APART, "ip", "-batch", "-"], made)
    if tried.returncode:
        raise NoNamespaces(f"no bridge can be made in a namespace: {tried.stderr.strip()}")


def host(number: int) -> str:
    return f"10.0.0.{number}"


def hardware(number: int) -> str:
    return f"02:00:00:00:00:{number:02x}"


class Namespaces:
    """The networks of one cluster, and the bridge in the namespace of the process ``switch``."""

    def __init__(self, switch: int, nodes: int) -> None:
        self.switch = switch
        self.nodes = nodes
        self._cables = 0
        self._ports: dict[int, str] = {}
        self._lost: dict[str, set[int]] = {}  # by port
        self._ip(switch, f"link add {BRIDGE} type bridge", f"link set {BRIDGE} up")

    def join(self, number: int, pid: int) -> None:
        """Connect a node's new namespace in place of its earlier one. Call ``cut`` afterwards."""
        self._cables += 1
        port = self._ports[number] = f"p{self._cables}"
        self._ip(
            self.switch,
            f"link add {port} type veth peer name eth0 address {hardware(number)} netns {pid}",
            f"link set {port} master {BRIDGE} up",
        )
        self._ip(pid, "link set lo up", f"addr add {host(number)}/24 dev eth0", "link set eth0 up")

    def cut(self, number: int, pid: int, lost: set[int]) -> None:
        """Drop the packets that a node's process sends to the nodes ``lost``, and no others."""
        if self._lost.get(port := self._ports[number]) == lost:
            return
        others = [other for other in range(1, self.nodes + 1) if other != number]
        addresses = {host(other): NOBODY if other in lost else hardware(other) for other in others}
        line = "neigh replace {} lladdr {} dev eth0 nud permanent"
        self._ip(pid, *(line.format(*pair) for pair in addresses.items()))
        self._lost[port] = lost

    def leave(self, number: int) -> None:
        """Remove the cable of a node that has ended, without waiting until the kernel does."""
        port = self._ports.pop(number, None)
        if port is not None:
            done = self._try(self.switch, f"link del {port}")
            if done.returncode and "Cannot find device" not in done.stderr:
                raise OSError(f"cannot remove {port}: {done.stderr.strip()}")

    def _ip(self, pid: int, *lines: str) -> None:
        done = self._try(pid, *lines)
        if done.returncode:
            raise OSError(f"in the namespace of process {pid}: {done.stderr.strip()}")

    def _try(self, pid: int, *lines: str) -> "subprocess.CompletedProcess[str]":
        # A process without its own namespace is in the machine's network, which must not change.
        if network_of(pid) == network_of(os.getpid()):
            raise OSError(f"process {pid} has no network namespace of its own")
        command = ["nsenter", "--target", str(pid), "--net", "ip", "-batch", "-"]
        return _run(command, "\n".join(lines) + "\n")


def _run(command: list[str], text: str) -> "subprocess.CompletedProcess[str]":
    return subprocess.run(
        command, input=text, capture_output=True, text=True, timeout=COMMAND_TIMEOUT, check=False
    )
