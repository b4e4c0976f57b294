"""One candidate in the check of every order: the real machine, and a model of its process.

This file has the rules that concern one candidate alone. ``orders.py`` adds the store.
"""

from functools import cache
from typing import NamedTuple

from otpy.election._machine import FOREVER
from otpy.election._messages import (
    Answer,
    CheckHolder,
    Elected,
    Ended,
    EndTerm,
    GiveUp,
    Here,
    Probe,
    Resign,
    Send,
    Stalled,
    Surrendered,
    TermRecord,
)
from otpy.election.store import Acquired, Lost, Taken
from otpy.terms.errors import StoreError
from tests.election.pure.snapshots import NOW, Snapshots, seconds_left
from tests.helpers.every_order import Violation

MARGIN = 0.5  # seconds that the manual promises an isolated task at the default ttl
REQUESTS = {"acquire", "renew", "release", "holder", "withdraw", "take back"}
TIMED = {"acquire", "renew", "granted", "renewed"}  # their age decides how long a lease lasts


class Packet(NamedTuple):
    """A request or a reply on its way. Sessions and tokens are numbers, and 0 stands for none."""

    kind: str
    session: int = 0
    token: int = 0
    age: int = 0  # ticks since the request was sent

    @property
    def is_request(self):
        return self.kind in REQUESTS


class Participant(NamedTuple):
    """The state of a candidate."""

    machine: frozenset
    session: int = 0
    process: str = "follows"  # or "leads", "must surrender", "has surrendered", "has ended"
    lease: float = 0.0  # seconds for which the lease of the process is still valid
    reserved: float = 0.0  # seconds for which it counts on the key after a resignation
    packet: Packet | None = None  # the pending request, or the reply to it
    late_reply: Packet | None = None  # a reply whose request was given up
    late_number: int = 0  # the number of that request, relative to the latest one
    drains: bool = False
    is_probed: bool = False  # whether a ``Probe`` waits in the mailbox of the process
    has_stalled: bool = False  # whether the node has reported a stall since the last surrender
    has_notice: bool = False  # whether a ``CheckHolder`` is on its way to the elector


class Outcome(NamedTuple):
    after: Participant
    effects: list
    given_up: Packet | None  # a request that may still reach the store
    token: int | None  # of the term that has begun


class Participants:
    """Plays events on candidates. Many states of the world share a candidate, hence the caches."""

    def __init__(self, bounds, machine):
        self.bounds = bounds
        self.tick = bounds.tick * bounds.clock_rate
        self.snapshots = Snapshots(machine, bounds.ttl, bounds.stall_limit, self.tick)
        self.new = Participant(self.snapshots.take(self.snapshots.new_campaign(), NOW))
        self.play = cache(self.play)
        self.due = cache(self.due)
        self.events = cache(self.events)

    def campaign(self, one):
        return self.snapshots.restore(one.machine, one.session or None)

    def due(self, one):
        """Return the events that happen without delay if all goes well, in that order."""
        campaign = self.campaign(one)
        if campaign.is_finished:
            return ["restart"]
        conditions = {
            "serve": one.packet and one.packet.is_request,
            "reply": one.packet and not one.packet.is_request,
            "late reply": one.late_reply,
            "notice": one.has_notice,
            "here": one.is_probed,
            "surrender": one.process == "must surrender",
            "advance": campaign.wake_time(self.bounds.has_isolated_task) <= NOW,
        }
        return [event for event, is_due in conditions.items() if is_due]

    def events(self, one):
        """Return all events that can happen to a candidate."""
        due = self.due(one)
        if "restart" in due:
            return due
        faults = self.bounds.faults
        lives = one.process != "has ended"
        conditions = {
            "advance": True,  # any message wakes the elector
            "error": one.packet,
            "send late": "serve" in due and one.packet.age,
            "see expiry": one.process == "leads" and not one.lease,
            "decline": one.process == "leads" and one.drains,
            "stall": self.bounds.stall_limit and self.campaign(one).candidate.can_stall,
            "notice": "notice" in faults and lives,
            "resign": "resign" in faults and lives,
            "stop": "stop" in faults and lives,
            "drain": "drain" in faults and lives and not one.drains,
            "undrain": one.drains,
            "crash": "crash" in faults,
        }
        return due + [x for x, is_possible in conditions.items() if is_possible and x not in due]

    def play(self, one, event):
        """Let the real machine react to an event, and return the ``Outcome``."""
        campaign = self.campaign(one)
        # As in a node, the process reads the very record that the machine changes.
        term = campaign.candidate.term or TermRecord(None, NOW + one.lease)
        effects = self.run_machine(campaign, one, event)
        given_up = token = None
        if event == "error" or GiveUp() in effects:
            if one.packet.is_request:
                given_up = one.packet._replace(age=0)
            elif event != "error" and "late reply" in self.bounds.faults:
                one = one._replace(late_reply=one.packet, late_number=0)
            one = one._replace(packet=None)
        one = self.after_event(one, event)
        for effect in effects:
            one = self.after_effect(one, effect)
            if isinstance(effect, Elected):
                term = effect.term
                token = term.token
        now = NOW + self.tick if event == "tick" else NOW
        if one.process != "must surrender":
            campaign.candidate.kept_until = now  # nothing reads it outside a surrender
        one = one._replace(
            machine=self.snapshots.take(campaign, now),
            session=campaign.candidate.session or 0,
            lease=seconds_left(term.until, now),
            reserved=0.0 if one.has_stalled else seconds_left(campaign.candidate.kept_until, now),
            late_number=max(-1, one.late_number - campaign.number) if one.late_reply else 0,
        )
        self.check_term(one, campaign, term, event)
        return Outcome(one, effects, given_up, token)

    def run_machine(self, campaign, one, event):
        match event:
            case "advance":
                isolated = self.bounds.has_isolated_task
                return campaign.advance(NOW, may_lead=not one.drains, has_isolated_task=isolated)
            case "stop":
                return campaign.stop(NOW)
            case "reply":
                message = Answer(campaign.number, self.result(one.packet))
            case "late reply":
                message = Answer(campaign.number + one.late_number, self.result(one.late_reply))
            case "error":
                message = Answer(campaign.number, StoreError("connection reset"))
            case "see expiry":
                message = EndTerm(campaign.candidate.term, "expired")
            case "decline":
                message = EndTerm(campaign.candidate.term, "resigned")
            case "notice":
                message = CheckHolder()
            case "here":
                message = Here()
            case "resign":
                message = Resign()
            case "stall":
                message = Stalled()
            case "surrender":
                message = Surrendered()
            case _:
                return []
        return campaign.handle(message, NOW)

    def result(self, reply):
        """Return a reply as a ``Store`` would."""
        sent = NOW - reply.age * self.tick
        match reply.kind:
            case "granted":
                return Acquired(sent, reply.token, reply.session)
            case "taken":  # without a ttl, only a notice makes the follower ask again
                return Taken(self.tick if self.bounds.has_ttl else FOREVER, reply.session or None)
            case "renewed":
                return sent
            case "lost":
                return Lost("key_gone")
        return None

    def after_event(self, one, event):
        """Return what an event changes outside the machine."""
        match event:
            case "tick":
                return one._replace(
                    packet=self.aged(one.packet), late_reply=self.aged(one.late_reply)
                )
            case "send late":
                return one._replace(packet=one.packet._replace(age=0))
            case "reply":
                return one._replace(packet=None)
            case "late reply":
                return one._replace(late_reply=None)
            case "notice":
                return one._replace(has_notice=False)
            case "here":
                return one._replace(is_probed=False)
            case "stall":
                return one._replace(has_stalled=not self.bounds.has_ttl)
            case "surrender":
                process = "follows" if one.has_stalled else "has surrendered"
                return one._replace(process=process, has_stalled=False)
            case "stop":
                return one._replace(process="has ended", drains=False, is_probed=False)
            case "drain" | "undrain":
                return one._replace(drains=event == "drain")
        return one

    def aged(self, packet):
        if packet is None or packet.kind not in TIMED or not self.bounds.has_ttl:
            return packet
        return packet._replace(age=min(packet.age + 1, self.bounds.ticks_per_ttl))

    def after_effect(self, one, effect):
        """Return what an effect changes outside the machine."""
        match effect:
            case Send(what=what, session=session):
                self.check_request(one, what)
                process = "follows" if one.process == "has surrendered" else one.process
                return one._replace(packet=Packet(what, session or 0), process=process)
            case Probe():
                return one._replace(is_probed=True)
            case Elected():
                if one.process != "follows":
                    raise Violation(f"A term begins although the process {one.process}")
                return one._replace(process="leads")
            case Ended(why=why):
                has_stalled = why == "stalled" and not self.bounds.has_ttl
                return one._replace(process="must surrender", has_stalled=has_stalled)
        return one

    # The rules.

    def check_request(self, one, what):
        if one.packet is not None:
            raise Violation("Two requests are pending at once")
        if what == "acquire" and (one.drains or one.process == "has ended"):
            raise Violation("A candidate that drains or has ended asks for the key")
        match one.process, what:
            case "must surrender", "holder":
                pass  # it only reads
            case "must surrender", "release" if one.has_stalled:
                pass  # this key would never expire
            case ("must surrender", _) | ("leads", "acquire" | "release" | "withdraw"):
                raise Violation(f"The elector sends '{what}' before the surrender")
            case "has surrendered", _ if what != "release":
                raise Violation("The elector does not release the key after the surrender")

    def check_term(self, one, campaign, term, event):
        if one.process != "leads":
            if one.lease:
                raise Violation("A lease is valid after the end of its term")
            return
        isolated = self.bounds.has_isolated_task
        end = term.until - MARGIN if isolated else term.until
        if campaign.wake_time(isolated) > end or (event == "advance" and end <= NOW):
            raise Violation("The process does not learn in time that its term ends")
