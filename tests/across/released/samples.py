"""The samples in ``tests/formats``, and the checks that several of them share."""

import re
import shutil

import pytest

from tests.helpers.paths import FORMATS
from tests.helpers.releases import FIFTH, FOURTH, SEVENTH, SIXTH, THIRD, releases_since

# The next release writes all their formats in the same way, so only a full run reads their samples.
REPEATED = (SEVENTH,)


def each_sample(name, *older, since=THIRD):
    """Run a test with this ``sample`` of each release that has it, and with older samples."""
    names = [*older, *(f"{release}/{name}" for release in releases_since(since))]
    cases = []
    for one in names:
        mark = pytest.mark.full_run if one.startswith(REPEATED) else pytest.mark.every_case
        cases.append(pytest.param(FORMATS / one, id=one, marks=mark))
    return pytest.mark.parametrize("sample", cases)


def is_since(release, sample):
    """Whether this release or a later one has written the sample."""
    return sample.parent.name in releases_since(release)


def copied(sample, target):
    """Copy or unpack a sample, so that a test can change it."""
    if sample.suffix == ".zip":
        shutil.unpack_archive(sample, target)
    elif sample.is_dir():
        shutil.copytree(sample, target)
    else:
        shutil.copy(sample, target)
    return target


@pytest.fixture(scope="module")
def shared_reader(start_members):
    return start_members()(b="current")[0]


@pytest.fixture
def reader(shared_reader):
    """A node of the current version, under another name than the one that wrote the samples."""
    yield shared_reader
    shared_reader.ask("stored_shop:stop_reading")


def check_ledger(member, entries, sample=None):
    """Check what the ledger has about these entries, and that cron goes on from there.

    If it is a fresh copy of ``sample``, also check the stored entries, which have not run yet.
    """
    member.ask("stored_shop:read_cron", entries)
    for place in entries if sample else ():
        if is_since(THIRD, sample):
            member.ask("stored_shop:read_entries", place)
        if is_since(FOURTH, sample):
            member.ask("stored_shop:read_replaced", place)
    member.ask("stored_shop:write_cron", "later")
    member.ask("stored_shop:read_cron", [*entries, "later"])


def check_keys(member, store, sample):
    """Check the table ``otpy_keys`` in a fresh copy of ``sample``, and that its keys go on."""
    if is_since(FOURTH, sample):
        member.ask("stored_auctions:read_keys", store)
    if is_since(FIFTH, sample):
        member.ask("stored_orders:read_keys", store)
        notes = member.ask("stored_script:add_note", store, "of the module")
        assert notes == ["of the script", "of the module"]
        (comment,) = re.findall(rb"created by otpy at \d+", sample.read_bytes())
        assert member.ask("stored_orders:creation_of_table", store) == comment.decode()
    if is_since(SIXTH, sample):
        member.ask("stored_parcels:read_keys", store)


def succeed_leader(member, kind, where, end_term, leader="a@127.0.0.1"):
    """Check that the stored leader holds its election; end its term, and return the next token."""
    election = (kind, "warmer", where)
    assert member.ask("mixed_shop:leader", *election) == leader
    end_term()
    member.ask("mixed_shop:stand", *election)
    return member.ask("mixed_shop:elected", "warmer")
