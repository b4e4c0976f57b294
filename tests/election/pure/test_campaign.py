"""The decisions of an elector that cost only time if they are wrong, so no search sees them."""

import pytest

from otpy.election._machine import FOREVER, OBSERVER_INTERVAL, START_TIMEOUT, Campaign
from otpy.election._messages import Answer, Observed, Resign, Send, Started, Surrendered
from otpy.election.store import Acquired, Holder, Taken
from otpy.terms.errors import StoreError, StoreRefused

TTL = 10.0


class Driver:
    """A campaign whose clock advances to whatever is due next."""

    def __init__(self, ttl=TTL, **options):
        self.now = 0.0
        self.campaign = Campaign(ttl, self.now, lambda: 0.5, **options)

    def wake(self, may_lead=True):
        self.now = max(self.now, self.campaign.wake_time(has_isolated_task=False))
        return self.campaign.advance(self.now, may_lead=may_lead, has_isolated_task=False)

    def handle(self, message):
        return self.campaign.handle(message, self.now)

    def exchange(self, request, result, may_lead=True):
        """Expect a request with its session, answer it, and return the answer's effects."""
        assert requests(self.wake(may_lead)) == [request]
        return self.handle(Answer(self.campaign.number, result))


def requests(effects):
    return [(one.what, one.session) for one in effects if isinstance(one, Send)]


def test_the_start_does_not_wait_for_a_slow_store():
    driver = Driver()
    driver.wake()
    assert driver.wake() == [Started()]
    assert driver.now == START_TIMEOUT


def test_only_a_refusal_of_the_first_request_fails_the_start():
    driver, refusal = Driver(), StoreRefused("wrong password")
    assert Started(refusal) in driver.exchange(("acquire", None), refusal)
    assert Started(refusal) not in driver.exchange(("acquire", None), refusal)


def test_an_ended_candidate_withdraws_once_if_it_may_have_won():
    driver = Driver()
    driver.exchange(("acquire", None), StoreError())
    assert requests(driver.campaign.stop(driver.now)) == [("withdraw", None)]
    assert not driver.campaign.is_finished
    driver.handle(Answer(driver.campaign.number, StoreError()))
    assert driver.campaign.is_finished


def test_an_ended_candidate_that_knows_it_has_lost_asks_nothing():
    driver = Driver()
    driver.exchange(("acquire", None), StoreError())
    driver.exchange(("acquire", None), Taken(1.0))
    assert driver.campaign.stop(driver.now) == []
    assert driver.campaign.is_finished


def test_a_follower_repeats_a_failed_release_but_never_runs_with_that_session():
    driver = Driver()
    driver.exchange(("acquire", None), Taken(1.0, "first place"))
    for _ in range(2):
        driver.exchange(("release", "first place"), StoreError(), may_lead=False)
    driver.exchange(("acquire", None), Taken(1.0, "second place"))
    assert requests(driver.wake()) == [("acquire", "second place")]


def test_a_probe_of_an_earlier_term_does_not_end_the_next_one():
    driver = Driver(stall_limit=1.0)
    driver.exchange(("acquire", None), Acquired(driver.now, 1, "first"))
    driver.exchange(("renew", "first"), driver.now)
    driver.handle(Resign())
    driver.handle(Surrendered())
    driver.exchange(("release", "first"), None)
    driver.exchange(("acquire", None), Acquired(driver.now, 2, "second"))
    assert requests(driver.wake()) == [("renew", "second")]


@pytest.mark.parametrize(
    ("ttl", "holder", "pause"),
    [
        (TTL, Holder("another", 1), TTL),
        (TTL, None, OBSERVER_INTERVAL),
        (FOREVER, Holder("another", None), OBSERVER_INTERVAL),
    ],
)
def test_an_observer_only_polls(ttl, holder, pause):
    driver = Driver(ttl, is_observer=True)
    for _ in range(2):
        assert Observed(holder) in driver.exchange(("holder", None), holder)
    assert driver.now == pause
