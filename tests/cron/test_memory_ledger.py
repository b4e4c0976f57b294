"""The ledger in memory, which the threads of one program share."""

import threading

from otpy.cron import MemoryLedger


def test_a_transaction_waits_for_one_of_another_thread():
    ledger = MemoryLedger()
    ledger.open()
    other, order = ledger.again(), []

    def second():
        with other.transaction():
            order.append("second")

    thread = threading.Thread(target=second)
    with ledger.transaction() as made:
        made.change("CREATE TABLE effect (slot TEXT)")  # locks the schema as well
        thread.start()
        thread.join(0.05)  # time for a transaction that does not wait
        order.append("first")
    thread.join(10)
    assert order == ["first", "second"]
    other.close()
    ledger.close()


def test_a_new_ledger_is_not_one_that_a_node_still_uses():
    in_use = []
    for _ in range(20):
        database = MemoryLedger().again()
        in_use.append(database)
        assert not database.exists()
        database.open()
    for database in in_use:
        database.close()
