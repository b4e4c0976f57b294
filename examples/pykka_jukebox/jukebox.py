"""A Pykka program whose actors run under a supervisor.

Start it with ``python -m examples.pykka_jukebox.jukebox``, and send it a command, as in
``echo "add So What" | nc 127.0.0.1 6600``. The command ``next`` crashes the player if its playlist
is empty, and the supervisor then restarts it.
"""

import otpy
from examples.pykka_jukebox.actors import Player, Remote
from otpy import ChildSpec, process, pykka_child, supervisor


def children(port: int) -> list[ChildSpec]:
    """Return the actors in the order in which they start."""
    actors = [
        pykka_child(Player, name="player"),
        # A reference from a name still works after the player's restart.
        pykka_child(Remote, process.actor_ref("player"), port, name="remote"),
    ]
    # "transient" restarts an actor that has failed, but not one that the program has stopped.
    return [supervisor.child_spec(actor, restart="transient", backoff=True) for actor in actors]


if __name__ == "__main__":
    otpy.run(children(port=6600))
