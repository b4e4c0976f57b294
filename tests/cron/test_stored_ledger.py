"""Stored entries on real ledgers."""

import pytest

from tests.cron.running import database, start  # noqa: F401 - fixtures
from tests.cron.stored_suite import (  # noqa: F401 - pytest finds them here
    test_a_poll_and_a_question_do_not_wait_for_the_lock,
    test_a_program_without_cron_adds_entries_and_reads_their_runs,
    test_a_slot_keeps_its_definition_through_a_restart,
    test_a_stored_entry_is_paused_replaced_and_removed,
    test_a_stored_entry_outlives_a_restart,
    test_an_entry_whose_job_no_node_has_is_reported_and_waits,
    test_entries_that_are_over_are_deleted_with_their_runs,
    test_stored_entries_are_found_by_name,
)

pytestmark = pytest.mark.usefixtures("node")
