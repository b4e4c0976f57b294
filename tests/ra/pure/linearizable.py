"""Is a history of concurrent calls linearizable? The search of Wing, Gong and Lowe.

A call is ``(client, began, ended, argument, result)``. One without an answer has ``ended=None``: it
may have taken effect at any time since, or never. ``step(state, argument, result)`` returns the
next state, or None if that result was impossible. States are hashable.
"""

UNKNOWN = object()


def linearizable(history, step, state):
    """Try the orders that the times allow, and never the same calls and state twice."""
    events = []
    for number, (_, began, ended, _, _) in enumerate(history):
        events.append((began, 0, number))
        if ended is not None:
            events.append((ended, 1, number))
    events.sort()
    # A doubly linked list of events, so that a call can be taken out and put back.
    size = len(events)
    after, before = list(range(1, size + 2)), list(range(-1, size + 1))
    ends = {number: at for at, (_, kind, number) in enumerate(events, 1) if kind}
    left = len(ends)  # answered calls that have no place yet
    done, seen, undo = 0, {(0, state)}, []
    at = after[0]
    while left:
        if at <= size and events[at - 1][1] == 0:
            number = events[at - 1][2]
            _, _, ended, argument, result = history[number]
            new = step(state, argument, UNKNOWN if ended is None else result)
            key = (done | 1 << number, new)
            if new is None or key in seen:
                at = after[at]
                continue
            seen.add(key)
            undo.append((at, state))
            done, state = key
            for spot in (at, ends.get(number)):
                if spot is not None:
                    after[before[spot]], before[after[spot]] = after[spot], before[spot]
            left -= ended is not None
            at = after[0]
            continue
        # An answer whose call has no place yet, or the end: take the last choice back.
        if not undo:
            return False
        at, state = undo.pop()
        number = events[at - 1][2]
        done &= ~(1 << number)
        for spot in (ends.get(number), at):
            if spot is not None:
                after[before[spot]] = before[after[spot]] = spot
        left += history[number][2] is not None
        at = after[at]
    return True


def register(state, argument, result):
    """A register: a write always works, a read must return the state."""
    if argument[0] == "write":
        return argument[1]
    return state if result is UNKNOWN or result == state else None


def observed(history):
    """Give unanswered writes an end, because each of them would double the search.

    This is sound if all writes differ: one that nobody read may as well not have happened, and one
    that was read had happened when the first such read returned.
    """
    first = {}
    for _, _, ended, argument, result in history:
        if ended is not None and argument[0] == "read":
            first[result] = min(ended, first.get(result, ended))
    return [
        (client, began, first[argument[1]] if ended is None else ended, argument, result)
        for client, began, ended, argument, result in history
        if ended is not None or (argument[0] == "write" and argument[1] in first)
    ]
