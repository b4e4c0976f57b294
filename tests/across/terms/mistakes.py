"""Mistakes to plant in the code that ends a term, each with cells that must notice it."""

from typing import NamedTuple

ENDING = "_runtime/_ending/"
SINGLETON = "_behaviours/_singleton/"


class Mistake(NamedTuple):
    file: str  # within the package
    correct: str
    mistaken: str
    cells: str


MISTAKES = {
    "a dead holder does not wait for its own thread": Mistake(
        ENDING + "phases.py",
        "        if is_running:\n            own.add(dead.pid)\n",
        "",
        "leader-thread-callback-kill-other",
    ),
    "a dead holder does not wait for its blocking call": Mistake(
        ENDING + "phases.py",
        "            work.add(pool_call)\n",
        "            pass\n",
        "leader-green-offloaded-kill-other",
    ),
    "a holder lingers without a limit": Mistake(
        ENDING + "phases.py",
        "    own.begin_grace(_time_to_stop(dead) if is_spared else 0.0)\n",
        "",
        "leader-thread-hanging-kill-other",
    ),
    "a dead member counts as finished": Mistake(
        ENDING + "term.py",
        "                term.unfinished[dead] = None\n",
        "",
        "leader-thread-held_task-resignation-other",
    ),
    "a successor does not wait for jobs": Mistake(
        ENDING + "term.py",
        "if self.awaits_jobs(has_time) or awaits_members:",
        "if awaits_members:",
        "leader-thread-job-resignation-other",
    ),
    "a member that traps exits is never killed": Mistake(
        ENDING + "term.py",
        "            proc.submit(ExitSignal(self.holder.pid, proc.pid, KILL, False))\n",
        "            pass\n",
        "leader-green-trapping_task-resignation-same",
    ),
    "the members of a busy leader wait for it": Mistake(
        ENDING + "term.py",
        "            node.timers.call_later(REACTION_TIME, self._end_blocking_members)\n",
        "            pass\n",
        "leader-thread-hanging-lost_key-same",
    ),
    "a member below a busy child waits for it": Mistake(
        ENDING + "term.py",
        "for proc in filter(_blocks, self.nested_members()):",
        "for proc in ():",
        "ticker-thread-hanging-lost_key-same",
    ),
    "a server ticks without its name": Mistake(
        ENDING + "term.py",
        "return all(term.is_valid() for term in outwards(proc.term))",
        "return True",
        "global_trapping_server-green-idle-lost_name-same",
    ),
    "a rival does not hasten the interruption": Mistake(
        ENDING + "interruptions.py",
        "if self.is_outlived or any(term.has_rival() for term in self.terms):",
        "if self.is_outlived:",
        "leader-thread-listener-lost_key-same",
    ),
    "a node leads beside its own old code": Mistake(
        ENDING + "old_terms.py",
        "for term in code.terms if not term.is_finished())",
        "for term in code.terms if term.is_finished())",
        "leader-thread-hanging-kill-same",
    ),
    "the problem of old code is never cleared": Mistake(
        ENDING + "old_terms.py",
        "[one for one in self._problems if one not in overdue]",
        "()",
        "leader-thread-hanging-kill-same",
    ),
    "an orphan is never forgotten": Mistake(
        ENDING + "orphans.py",
        "        self.pop(pid, None)\n",
        "",
        "leader-thread-held_task-kill-same",
    ),
    "a thread of init leaves the term": Mistake(
        ENDING + "loans.py",
        "terms.copy if _is_in_init_of_elected_child(proc) else None",
        "None",
        "server-thread-thread-lost_key-same",
    ),
    "a thread of elected misses the next term": Mistake(
        ENDING + "loans.py",
        "terms.copy if behaviour_of(proc).is_internal else partial(_latest_terms, proc)",
        "terms.copy",
        "leader-thread-thread-lost_key-same",
    ),
    "a job works for no term": Mistake(
        ENDING + "loans.py",
        "lambda: is_cut_short or not has_returned, terms)",
        "lambda: is_cut_short, terms)",
        "server-green-job-lost_key-other",
    ),
    "a tick works for no term": Mistake(
        ENDING + "origins.py",
        "Origin(proc, proc.tick_term)",
        "Origin(proc)",
        "global_server-thread-query-freeze-other",
    ),
    "a loop of elected outlives its term": Mistake(
        ENDING + "term_loops.py",
        "return term if term is not None and term.holder is proc else None",
        "return term if term is not None and not term.has_begun else None",
        "leader-async-timers-lost_key-same",
    ),
    "a server waits for the signal of a lost lease": Mistake(
        SINGLETON + "lost_lease.py",
        "return term.is_leased and term.is_leadership and term.holder is not proc",
        "return False",
        "s[eu]*-thread-backlog-freeze-same",
    ),
    "a name with a quorum waits for that signal": Mistake(
        SINGLETON + "lost_lease.py",
        "return term.is_leased and term.stands_by",
        "return False",
        "quorum_*-[tg]*-backlog-freeze-same",
    ),
    "a holder does not notice that its name is gone": Mistake(
        SINGLETON + "name_term.py",
        "is_watched = self.stands_by and isinstance(self.given, Global)",
        "is_watched = False",
        "global_server-green-idle-lost_name-other",
    ),
    "a holder that hangs keeps its lost term": Mistake(
        SINGLETON + "name_term.py",
        "        if holder.alive:\n",
        "        if not holder.alive:\n",
        "global_trapping_server-async-hanging-lost_name-other",
    ),
    "ticks need no lease": Mistake(
        SINGLETON + "ticks.py",
        "and term.leases_ticks and term.given is name",
        "and not term.leases_ticks and term.given is name",
        "global_server-green-idle-split-other",
    ),
    "the ticks below a supervisor need no lease": Mistake(
        SINGLETON + "ticks.py",
        "may_tick = loop.supervises or getattr(",
        "may_tick = getattr(",
        "global_supervisor-green-idle-split-other",
    ),
    "a standby takes over in a tree that stops": Mistake(
        SINGLETON + "standby.py",
        "    if standby.must_decline:\n        return _decline(loop, standby)\n",
        "",
        "global_server-green-idle-crash-other",
    ),
    "a standby begins no term": Mistake(
        SINGLETON + "standby.py",
        "    put_back(loop.proc)\n    return _lead(loop, standby)\n",
        "    put_back(loop.proc)\n    return loop.run_init()\n",
        "global_server-thread-query-deploy+freeze-other",
    ),
    "a node that drains still leads": Mistake(
        SINGLETON + "claims.py",
        'in ("draining", "stopping"):',
        'in ("stopping",):',
        "server-green-idle-crash-other",
    ),
    "a follower's refusal has no proof": Mistake(
        SINGLETON + "handover.py",
        "False, unhandled(from_.tag, reason))",
        "False, reason)",
        "leader-green-backlog-resignation-other",
    ),
}
