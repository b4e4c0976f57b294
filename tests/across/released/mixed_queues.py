"""Keys with every kind of pending task, in the horde of ``mixed_keys``."""

from pathlib import Path

from mixed_keys import DATABASE, TIMEOUT
from opentelemetry import trace
from tenacity import stop_after_attempt

from otpy import GenServer, Ok, gen_server, horde, process, self_pid, tracing
from otpy._behaviours._methods import MethodCall

SPAN = trace.NonRecordingSpan(trace.SpanContext(0x75, 0x1, False, trace.TraceFlags(1)))


def is_released(batch):
    return Path(DATABASE[0]).with_name(batch).exists()


def mail(batch):
    """Keep a place until the test releases the batch; return the node that has sent the mail."""
    while not is_released(batch):
        process.sleep(0.02)
    return self_pid().node


@horde.task_options(stop=stop_after_attempt(1))
def charge(batch):
    if not is_released(batch):
        raise ConnectionError("the provider is down")
    return "paid"


class Log(GenServer):
    def init(self, key):
        self.batch, self.name = key
        return Ok([])

    @gen_server.request
    def note(self, log, word):
        log.append(word)


class Stock(Log):
    """A receiver that does not start until its batch is released, so requests to it are kept."""

    def init(self, key):
        if not is_released(key[0]):
            raise ConnectionError("the warehouse is closed")
        return super().init(key)


class Customer(Log):
    @gen_server.request
    def subscribe(self, log):
        horde.start_task(mail, self.batch, then=Customer.note)

    @gen_server.request
    def remind(self, log):
        horde.start_task(mail, self.batch, after=0.5, then=Customer.note)

    @gen_server.request
    def pay(self, log):
        return horde.start_task(charge, self.batch, then=Customer.note)

    @gen_server.request
    def order(self, log):
        for number in range(3):
            horde.tell("lists", (Stock, (self.batch, "stock")), Stock.note(number))

    @gen_server.request
    def leave(self, log):
        horde.start_task(mail, self.batch, then=Customer.left)
        horde.delete("lists", (Customer, (self.batch, self.name)))

    @gen_server.request
    def left(self, log, node):
        horde.tell("lists", (Log, (self.batch, "farewells")), Log.note(self.name))


def ask(batch, name, method):
    """Call a customer within a trace."""
    tracing.start()
    with trace.use_span(SPAN):
        return horde.call("lists", (Customer, (batch, name)), getattr(Customer, method)(), TIMEOUT)


def retry(batch, name, id_):
    """Send what ``otpy tasks --retry`` sends."""
    request = MethodCall("$horde", "$task", {"command": "retry", "id": id_}, [])
    return horde.call("lists", (Customer, (batch, name)), request, TIMEOUT)
