"""A stand-in for a slow payment provider. A real one acts only once for each idempotency key."""

import asyncio

SECONDS = 2.0


class CardDeclined(Exception):
    pass


async def charge(card: str, idempotency_key: str) -> str:
    """Return the id of the payment."""
    print(f"charging {card} with the key {idempotency_key}", flush=True)
    await asyncio.sleep(SECONDS)
    if card == "expired":
        raise CardDeclined
    return f"payment-{idempotency_key}"


async def refund(payment: str, idempotency_key: str) -> None:
    print(f"refunding {payment} with the key {idempotency_key}", flush=True)
    await asyncio.sleep(SECONDS)
