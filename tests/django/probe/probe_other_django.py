"""Uses otpy outside tests with a Django that lacks the private names which otpy reads."""

import django.test.utils
import probe_tree
from django.db import connection, transaction

from otpy import cron


def use_ledger_and_keys():
    del django.test.utils._TestState
    with transaction.atomic():
        del connection.atomic_blocks[0]._from_testcase
        cron.add("in a transaction", probe_tree.job, every=60)
    del connection.atomic_blocks
    cron.add("outside", probe_tree.job, every=60)
    probe_tree.count_in_a_new_horde()
