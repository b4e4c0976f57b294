"""A mock of the part of Telegram's Bot API that an echo bot uses. It refuses a second poller."""

import json
import select
import threading
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl

from tests.helpers.programs import TIMEOUT

CHAT = {"id": 1, "type": "private"}
# aiogram refuses an answer to ``getMe`` that lacks one of these.
ABILITIES = (
    *("allows_users_to_create_topics", "can_connect_to_business", "can_join_groups"),
    *("can_manage_bots", "can_read_all_group_messages", "has_main_web_app", "has_topic_sidebar"),
    *("has_topics_enabled", "needs_inline_query_location", "supports_guest_queries"),
    *("supports_inline_queries", "supports_join_request_queries"),
)
BOT = {"id": 1, "is_bot": True, "first_name": "Echo", **dict.fromkeys(ABILITIES, False)}


def is_open(connection):
    """A client that waits for its response sends nothing, so anything to read is its hang-up."""
    return not select.select([connection], [], [], 0)[0]


class Telegram(ThreadingHTTPServer):
    """The server of one bot. Each program uses the token ``1:NAME``, which tells them apart."""

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Request)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.changed = threading.Condition()
        self.texts = []  # the user's messages; the position of each is the id of its update
        self.confirmed = 0  # the number of updates that are never delivered again
        self.polls = set()  # the connections that wait for updates
        self.conflicts = []  # the programs that were refused
        self.answers = {}  # by text: the program that has last answered it
        self.delays_next_answer = False
        self.is_closed = False

    def wait_for(self, condition):
        with self.changed:
            assert self.changed.wait_for(condition, TIMEOUT), (self.answers, self.conflicts)

    def say(self, text):
        with self.changed:
            self.texts.append(text)
            self.changed.notify_all()

    def ask(self, text):
        """Send a message, wait until it is answered and confirmed, and return who has answered."""
        self.say(text)
        self.wait_for(lambda: text in self.answers and self.confirmed == len(self.texts))
        return self.answers[text]

    def keep_busy(self, text):
        """Send a message, and return once its handler is stuck in an answer that never arrives."""
        self.delays_next_answer = True
        self.say(text)
        self.wait_for(lambda: not self.delays_next_answer)

    def get_updates(self, name, form, connection):
        if any(map(is_open, self.polls)):
            self.conflicts.append(name)
            return 409, {"ok": False, "error_code": 409, "description": "another program polls"}
        self.confirmed = max(self.confirmed, int(form.get("offset", 0)))
        self.polls.add(connection)
        self.changed.notify_all()
        self.changed.wait_for(
            lambda: self.confirmed < len(self.texts) or self.is_closed, int(form["timeout"])
        )
        self.polls.remove(connection)
        updates = [{"update_id": n, "message": message(text)} for n, text in enumerate(self.texts)]
        return success(updates[self.confirmed :])

    def send_message(self, name, form):
        if self.delays_next_answer:
            self.delays_next_answer = False
            self.changed.notify_all()
            self.changed.wait_for(lambda: self.is_closed)
        else:
            self.answers[form["text"]] = name
            self.changed.notify_all()
        return success(message(form["text"]))


def message(text):
    return {"message_id": 1, "date": 1, "chat": CHAT, "text": text}


def success(result):
    return 200, {"ok": True, "result": result}


class Request(BaseHTTPRequestHandler):
    def do_POST(self):
        name, method = self.path.removeprefix("/bot1:").split("/")
        form = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        with self.server.changed:
            if method == "getUpdates":
                status, body = self.server.get_updates(name, form, self.connection)
            elif method == "sendMessage":
                status, body = self.server.send_message(name, form)
            else:
                assert method == "getMe", method
                status, body = success(BOT)
        with suppress(ConnectionError):  # the bot has stopped meanwhile
            self.send_response(status)
            self.end_headers()
            self.wfile.write(json.dumps(body).encode())

    def log_message(self, *_):
        pass


@contextmanager
def serving():
    with Telegram() as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server
        finally:
            with server.changed:
                server.is_closed = True
                server.changed.notify_all()
            server.shutdown()
