"""The entry with which a leader begins its term."""

from otpy.ra._machines.messages import MEMBERS, NOTHING
from tests.ra.pure.raft_bench import Bench, command


def test_the_first_entry_of_all_names_the_founders_for_members_that_join_later():
    for entries, kind in (((), MEMBERS), ((command(1),), NOTHING)):
        log = Bench(entries).elect().raft.log
        assert [entry[1] for entry in log.between(log.last, log.last)] == [kind]
