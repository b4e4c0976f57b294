"""What a crontab accepts as a job, and whether the job gets its slot."""

import functools

import pytest

from otpy.cron._callables import takes_slot


class Jobs:
    def none(self):
        pass

    def one(self, slot):
        pass

    def option(self, slot=None):
        pass

    def any_number(*arguments):
        pass

    @functools.wraps(one)
    def wrapped(self, *arguments):
        pass

    @staticmethod
    def static(slot):
        pass

    def __call__(self, slot):
        pass


@pytest.mark.parametrize(
    ("job", "takes"),
    [
        (Jobs().none, False),
        (Jobs().one, True),
        (Jobs().option, False),
        (Jobs().any_number, False),
        (Jobs().wrapped, True),
        (Jobs().static, True),
        (Jobs(), True),
        (functools.partial(Jobs().one, 1), False),
        (lambda: None, False),
        (lambda slot, /: slot, True),
        (lambda *, option: option, False),
        (print, False),
    ],
)
def test_a_job_that_needs_one_argument_takes_the_slot(job, takes):
    assert takes_slot(job) is takes
