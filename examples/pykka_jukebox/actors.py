"""The actors of a jukebox. They are plain Pykka, and know nothing of otpy.

``Player`` has a traversable attribute. ``Remote`` owns a TCP port, and handles one command for each
connection: ``add TITLE``, ``next`` or ``list``.
"""

import socket
from typing import Any

import pykka


@pykka.traversable
class Playlist:
    """The titles that wait to be played."""

    def __init__(self) -> None:
        self.titles: tuple[str, ...] = ()

    def add(self, title: str) -> None:
        self.titles += (title,)

    def take(self) -> str:
        title, self.titles = self.titles[0], self.titles[1:]
        return title


class Player(pykka.ThreadingActor):
    """Plays the titles of its playlist."""

    def __init__(self) -> None:
        super().__init__()
        self.playlist = Playlist()
        self.playing: str | None = None

    def play_next(self) -> None:
        """This has a bug for the supervisor to deal with: it fails if the playlist is empty."""
        self.playing = self.playlist.take()


class Remote(pykka.ThreadingActor):
    """Lets clients control the player."""

    def __init__(self, player: "pykka.ActorRef[Player]", port: int) -> None:
        super().__init__()
        self._player: Any = player.proxy()
        self._listener = socket.create_server(("127.0.0.1", port))
        self._listener.settimeout(0.05)  # so that the actor gets to its other messages

    def on_start(self) -> None:
        self.actor_ref.tell("accept")

    def on_stop(self) -> None:
        self._listener.close()

    def on_failure(self, exception_type: Any, exception_value: Any, traceback: Any) -> None:
        # Pykka skips on_stop after a failure, and the restarted actor needs the port.
        self.on_stop()

    def on_receive(self, message: Any) -> None:
        try:
            connection, _ = self._listener.accept()
        except TimeoutError:
            pass
        else:
            connection.settimeout(5)
            with connection, connection.makefile("rb") as lines:
                command = lines.readline().decode()  # another bug: this fails if it is not UTF-8
                connection.sendall(f"{self._handle(command)}\n".encode())
        self.actor_ref.tell("accept")

    def _handle(self, command: str) -> str:
        try:
            match command.strip().split(maxsplit=1):
                case ["add", title]:
                    self._player.playlist.add(title).get()
                case ["next"]:
                    self._player.play_next.defer()
                case ["list"]:
                    return ", ".join(self._player.playlist.titles.get())
                case _:
                    return "unknown command"
        except pykka.ActorDeadError:
            return "the player is restarting"
        return "ok"
