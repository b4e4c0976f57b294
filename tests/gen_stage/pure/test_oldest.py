"""``oldest`` never passes an event that is still under way, in whatever order events come back."""

from otpy.gen_stage._machine import NO_LIMIT, DemandDispatcher


def test_events_that_came_back_in_another_order_keep_their_lowest_number():
    dispatcher = DemandDispatcher()
    for number, key in enumerate("ab", 1):
        dispatcher.subscribe(key, 10, 3, None)
        dispatcher.ask(key, 1, 0)
        dispatcher.emit([key], number)
        dispatcher.step()
    dispatcher.emit(["c"], 3)
    for key in "ab":
        dispatcher.cancel(key, crashed=False)
    assert dispatcher.oldest() == 1
    dispatcher.subscribe("next", 10, 3, None)
    dispatcher.ask("next", 10, 0)
    assert dispatcher.step() == [("next", ["b", "a", "c"], False)]
    assert dispatcher.oldest() == 1
    dispatcher.ask("next", 0, 3)
    assert dispatcher.oldest() == NO_LIMIT
