"""A program with a horde, whose wall clock is shifted. It runs each line of its input as code.

The arguments are the URL of the store, and the seconds by which the clock is ahead at first.
"""

import logging
import sys
import time

real_time = time.time
url, offset = sys.argv[1], float(sys.argv[2])
time.time = lambda: real_time() + offset  # otpy takes the function when it is imported

from otpy import GenServer, Node, Ok, gen_server, horde, supervisor  # noqa: E402


class Wallet(GenServer):
    def init(self, user):
        return Ok({"paid": 0})

    @gen_server.request
    def pay(self, wallet):
        wallet["paid"] += 1
        return wallet["paid"]


def pay(request_id):
    paid = horde.call("shop", (Wallet, "ann"), Wallet.pay(), request_id=request_id)
    print(f"{request_id} is payment {paid}", flush=True)


if __name__ == "__main__":
    logging.basicConfig()
    with Node() as node, node.attached():
        supervisor.start_link([horde.child_spec(name="shop", store=url)])
        for line in sys.stdin:
            exec(line)
