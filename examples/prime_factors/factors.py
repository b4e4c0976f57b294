"""The worker. Each OS process imports this module, so it is kept apart from FastAPI."""

from otpy import GenServer, gen_server


def prime_factors(number: int) -> list[int]:
    """Return the prime factors of a number by trial division, which may take for ever."""
    found: list[int] = []
    divisor = 2
    while divisor * divisor <= number:
        if number % divisor:
            divisor += 1
        else:
            found.append(divisor)
            number //= divisor
    return [*found, number] if number > 1 else found


class Factors(GenServer[None], isolated=True, max_memory=500 * 2**20):
    @gen_server.request
    def find(self, state: None, number: int) -> list[int]:
        return prime_factors(number)
