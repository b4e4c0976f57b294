"""Drives debugpy as an editor does, through the Debug Adapter Protocol."""

import json
import socket
import subprocess
import time
from itertools import count

from tests.helpers.programs import PYTHON, running

PATIENCE = 60  # seconds for each message from the debugger
MARK = "# breakpoint: "
STEPS = 3


class Editor:
    """Sets a breakpoint on each marked line of a program, and stays there for ``seconds``.

    The word after the mark says what to do there: "continue", "step" over some lines, or "evaluate"
    the expression ``typed()``.
    """

    def __init__(self, connection, program, seconds):
        connection.settimeout(PATIENCE)
        self.connection, self.program, self.seconds = connection, program, seconds
        self.numbers = count(1)
        self.events = []
        self.actions = {
            number: line.partition(MARK)[2]
            for number, line in enumerate(program.read_text().splitlines(), 1)
            if MARK in line
        }

    def debug(self, command, **configuration):
        """Launch the program or attach to it, and return when it has ended."""
        with self.connection.makefile("rb") as self.incoming:
            self.ask("initialize", adapterID="debugpy", pathFormat="path")
            self.send(command, **configuration)  # its response comes after "configurationDone"
            self.await_event("initialized")
            lines = [{"line": number} for number in self.actions]
            self.ask("setBreakpoints", source={"path": str(self.program)}, breakpoints=lines)
            self.ask("configurationDone")
            while (event := self.await_event("stopped", "terminated"))["event"] == "stopped":
                self.at_breakpoint(event["body"]["threadId"])

    def at_breakpoint(self, thread):
        frame = self.ask("stackTrace", threadId=thread)["stackFrames"][0]
        action = self.actions[frame["line"]]
        if action == "evaluate":
            self.ask("evaluate", expression="typed()", frameId=frame["id"], context="repl")
        else:
            time.sleep(self.seconds)
        if action == "step":
            for _ in range(STEPS):
                self.send("next", threadId=thread)
                self.await_event("stopped")
            time.sleep(self.seconds)
        self.send("continue", threadId=thread)

    def send(self, command, **arguments):
        number = next(self.numbers)
        request = {"seq": number, "type": "request", "command": command, "arguments": arguments}
        body = json.dumps(request)
        self.connection.sendall(f"Content-Length: {len(body)}\r\n\r\n{body}".encode())
        return number

    def ask(self, command, **arguments):
        number = self.send(command, **arguments)
        while (message := self.receive()).get("request_seq") != number:
            self.events.append(message)
        assert message["success"], message
        return message.get("body")

    def await_event(self, *names):
        while True:
            message = self.events.pop(0) if self.events else self.receive()
            assert message.get("success", True), message
            if message.get("event") in names:
                return message

    def receive(self):
        header = self.incoming.readline()
        assert header, "the debugger has closed the connection"
        self.incoming.readline()
        return json.loads(self.incoming.read(int(header.removeprefix(b"Content-Length:"))))


def launch(program, args, folder, env, seconds, **configuration):
    """Let the debugger start a program."""
    configuration |= {"program": str(program), "args": args, "cwd": str(folder)}
    ours, theirs = socket.socketpair()
    command = [PYTHON, "-m", "debugpy.adapter"]
    with running(command, stdin=theirs, stdout=theirs, env=env) as adapter:
        theirs.close()
        try:
            editor = Editor(ours, program, seconds)
            editor.debug("launch", console="internalConsole", **configuration)
        finally:
            ours.close()  # the adapter then ends the program, if that still runs
            adapter.wait(PATIENCE)


def attach(program, args, folder, env, seconds, **configuration):
    """Start a program, and attach to it when it has printed the port on which debugpy listens."""
    with running([PYTHON, program, *args], stdout=subprocess.PIPE, cwd=folder, env=env) as process:
        port = int(process.stdout.readline())
        with socket.create_connection(("127.0.0.1", port)) as connection:
            Editor(connection, program, seconds).debug("attach", **configuration)
        process.wait(PATIENCE)
