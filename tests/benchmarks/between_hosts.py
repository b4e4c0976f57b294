"""Let nodes on one machine talk as those of two hosts do."""


def stay_on_zeromq() -> None:
    """Keep all links of this OS process off Unix sockets. Call it before a node starts."""
    from otpy.distribution import _direct  # here, because programs of 0.5 import this file too

    _direct.ENABLED = False
