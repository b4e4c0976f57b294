"""Let nodes on one machine talk as those of two hosts do."""

from unittest.mock import patch


def stay_on_zeromq() -> None:
    """Keep all links of this OS process off Unix sockets. Call it before a node starts."""
    patch("otpy._distribution.zeromq.ZeroLink.allow_direct").start()
