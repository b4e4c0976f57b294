"""The worker. Each OS process imports this module, so it is kept apart from FastAPI."""

from otpy import GenServer, Reply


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
    def handle_call(self, number: int, from_: object, state: None, /) -> Reply[None]:
        return Reply(prime_factors(number))
