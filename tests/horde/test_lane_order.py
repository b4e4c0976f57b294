"""Which batch of the hordes on one database gets the next free connection."""

from types import SimpleNamespace

from otpy.horde._storage.lanes import SLOW_TIME, Client, Lane, LaneOrder


def lane_of(client=None, seconds=0.0, kind="write", has_rows=False):
    table = SimpleNamespace(user_tables={"orders": None} if has_rows else {})
    lane = Lane(client or Client(None, table, 2), kind)
    lane.seconds = seconds
    return lane


def running(*lanes):
    for lane in lanes:
        lane.client.running += 1
    return lanes


def test_quick_lanes_overtake_but_starve_nobody():
    order, quick = LaneOrder(), lane_of()
    ready = [lane_of(seconds=0.3), lane_of(seconds=0.2), lane_of(seconds=0.2), quick]
    expected = [ready[0], quick, ready[1], quick, ready[2]]
    for lane in expected:
        assert order.choose(ready, []) is lane
        ready.remove(lane)
        ready += [quick] if lane is quick else []


def test_slow_lanes_leave_a_connection_for_healthy_rows():
    busy = running(lane_of(seconds=SLOW_TIME), lane_of(seconds=SLOW_TIME))
    healthy = lane_of(has_rows=True)
    assert LaneOrder().choose([lane_of(seconds=SLOW_TIME), healthy], busy) is healthy


def test_two_hordes_never_hold_all_connections():
    first, second, third = lane_of(), lane_of(), lane_of()
    busy = running(first, first, second)
    assert LaneOrder().choose([first, second, third], busy) is third


def test_writes_to_users_tables_leave_a_connection_for_reads():
    busy = running(*(lane_of(has_rows=True) for _ in range(3)))
    read = lane_of(kind="tags", has_rows=True)
    assert LaneOrder().choose([lane_of(has_rows=True), read], busy) is read
