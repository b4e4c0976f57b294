"""Durable counters behind HTTP, a leader, an isolated server, and a server that misbehaves."""

import ctypes
import os
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import psycopg

from otpy import GenServer, Leader, Ok, OtpyError, election, gen_server, horde, node

RELEASE = "first"
URL = os.environ["OTPY_CLUSTER"]


class Counter(GenServer):
    def init(self, key):
        return Ok({"value": 0})

    @gen_server.request
    def add(self, state, amount):
        state["value"] += amount
        return state["value"]


class Billing(Leader, election=election.in_database("billing", URL)):
    def elected(self, state, lease):
        print("bills")  # without flush, as in most programs


class Heavy(GenServer, name="heavy", isolated=True):
    @gen_server.request
    def square(self, state, number):
        return number * number


class Fragile(GenServer, name="fragile"):
    @gen_server.request
    def crash(self, state):
        return 1 / 0

    @gen_server.request
    def hang(self, state):
        ctypes.PyDLL(None).sleep(600)  # C code that keeps the interpreter's lock


def answer(path):
    match path.split("/")[1:]:
        case ["add", key, amount, request_id]:
            request = Counter.add(int(amount))
            return horde.call(
                "counters", (Counter, key), request, request_id=request_id, timeout=30
            )
        case ["nodes"]:
            return " ".join([node.self_(), *node.list_()])
        case ["tls"]:
            with psycopg.connect(URL) as connection:
                return connection.pgconn.ssl_in_use
        case ["release"]:
            return RELEASE
        case ["square", number]:
            return gen_server.call("heavy", Heavy.square(int(number)), 30)
        case ["writable", *folder]:
            return os.access("/" + "/".join(folder), os.W_OK)
        case [fault]:
            return gen_server.cast("fragile", getattr(Fragile, fault)())


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        try:
            status, body = 200, answer(self.path)
        except OtpyError as error:
            status, body = 503, error
        self.send_response(status)
        self.end_headers()
        self.wfile.write(f"{body}\n".encode())

    def log_message(self, *_):
        pass


class Web(GenServer):
    def init(self, arg):
        server = ThreadingHTTPServer(("0.0.0.0", int(os.environ.get("PORT", "8000"))), Handler)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        return Ok(None)


children = [horde.child_spec(name="counters", store=URL), Billing, Heavy, Fragile, Web]
