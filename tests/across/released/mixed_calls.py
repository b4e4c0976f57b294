"""What ``test_hand_over.py`` has its nodes do."""

from otpy import At, GenServer, Ok, Reply, gen_server, node, process, supervisor, sys
from otpy.testing import eventually


class Echo(GenServer):
    def init(self, arg):
        return Ok(None)

    def handle_call(self, request, from_, state):
        return Reply(request)


def never_answer():
    process.sleep(60.0)


def reason_of_a_queued_call(to):
    pid = node.spawn(to, never_answer)
    request = gen_server.send_request(pid, "hello")
    process.exit(pid, "kill")
    return gen_server.receive_response(request, 30.0)[1][0]


def start_supervisor():
    supervisor.start_link([], strategy="one_for_one", name="top")


def start_child(to):
    return supervisor.start_child(At("top", to), supervisor.child_spec(Echo, backoff=True)).node


def start_limited_server(overflow):
    gen_server.start(Echo, None, name=overflow, max_queue=1, overflow=overflow)


def resume_when_waiting(sender, server):
    eventually(lambda: process.info(sender)["status"] == "waiting", 30.0)
    sys.resume(server, timeout=30.0)


def overfill(name, to):
    sys.suspend(At(name, to), timeout=30.0)
    requests = [gen_server.send_request(At(name, to), 0)]
    if name == "wait":  # once this node has heard of the limit, the next request waits for room
        process.spawn(resume_when_waiting, process.self_pid(), At(name, to))
    requests.append(gen_server.send_request(At(name, to), 1))
    if name != "wait":
        sys.resume(At(name, to), timeout=30.0)
    answers = [gen_server.receive_response(request, 30.0) for request in requests]
    return [value if kind == "reply" else value[0][0] for kind, value in answers]
