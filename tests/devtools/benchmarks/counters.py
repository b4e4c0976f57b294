"""A counter as the manual writes it, with request methods."""

from otpy import GenServer, Ok, gen_server


class Thread(GenServer):
    def init(self, arg):
        return Ok([0])

    @gen_server.request(read_only=True)
    def read(self, state):
        return state[0]

    @gen_server.request
    def add(self, state, amount=1):
        state[0] += amount
        return state[0]

    @gen_server.request
    def length(self, state, data):
        return len(data)


class Green(Thread, green=True):
    pass


class Async(GenServer):
    async def init(self, arg):
        return Ok([0])

    @gen_server.request(read_only=True)
    async def read(self, state):
        return state[0]

    @gen_server.request
    async def add(self, state, amount=1):
        state[0] += amount
        return state[0]
