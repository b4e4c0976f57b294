"""What ``test_hand_over.py`` has its nodes do."""

from otpy import At, CallExit, GenServer, Ok, Reply, gen_server, node, process, supervisor


class Echo(GenServer):
    def init(self, arg):
        return Ok(None)

    def handle_call(self, request, from_, state):
        return Reply(request)


def start_server():
    gen_server.start(Echo, None, name="echo")


def call_and_end(to):
    answer = gen_server.call(At("echo", to), "hello", 30.0, wait=True)
    gen_server.stop(At("echo", to))
    try:
        gen_server.call(At("echo", to), "late", 30.0, wait=True)
    except CallExit as error:
        return [answer, type(error).__name__]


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
