"""Decides when a member probes a path to another, takes a detour, and returns to the direct path.

The planner's output is its state: `probes` are the probes that should be running, and `vias` are
the detours that should be in use. Its driver follows both, and reports each probe's result.

Nothing happens until a link has failed. The planner then probes the direct path. If that fails, it
tries a few other ways, and takes the first that passes, provided that the direct path fails once
more afterwards. Without that last probe, a member that has just started or was frozen would get a
detour. A detour ends when it fails itself, or when the direct path has passed for 30 s.

A crash must cost next to nothing, although it breaks many links at once. So only the leader looks
for a member without a session, unless there is a sign that this member is alive, and failed
searches back off. `search_budget.py` limits their rate, however many members have died.
"""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Final

import msgspec

from parti_shard.ids import NO_MEMBER, NO_SESSION, MemberId, SessionId
from parti_shard.search_budget import SearchBudget, has_turn
from parti_shard.state_machine.commands import MemberRecord

DIRECT: Final = NO_MEMBER  # in place of a relay; the target in its place means small packets

# A direct probe waits this long only if TCP connects, which a busy member's kernel still does.
DIRECT_TIMEOUT_MS: Final = 2_500
CONFIRM_TIMEOUT_MS: Final = 1_500  # at least, and twice as long as the detour's probe has taken
DETOUR_TIMEOUT_MS: Final = 4_000  # a connection on a detour takes three handshakes instead of one
# A refusal usually means a crash. After this pause, the default lease of that member has ended.
REFUSED_PAUSE_MS: Final = 2_200
NEXT_WAY_AFTER_MS: Final = 250
RELAYS_TRIED: Final = 3  # in one search
# The least time between probes that pass, on the direct path and on a detour. Links can fail
# again and again for other reasons, and probes would add to an overload.
REST_MS: Final = 2_000
CHECK_AGAIN_MS: Final = 1_000
SEARCH_AGAIN_FIRST_MS: Final = 500
SEARCH_AGAIN_LAST_MS: Final = 4_000
SEARCH_FOR_DEAD_LAST_MS: Final = 60_000  # for a member without a session
RETURN_PROBE_EVERY_MS: Final = 5_000
PROBES_TO_RETURN: Final = 7  # that pass in a row, so that a flapping path stays unused

Records = Mapping[MemberId, MemberRecord]


class Result(Enum):
    """How a probe has ended."""

    PASSED = auto()
    REFUSED = auto()  # it failed quickly
    SILENT = auto()  # TCP got no answer
    STALLED = auto()  # TCP connected, but no reply arrived


class Purpose(Enum):
    """The question that a probe answers."""

    VERIFY = auto()  # Does the direct path fail, as a link has?
    SEARCH = auto()  # Does this other way work?
    CONFIRM = auto()  # Does the direct path still fail, now that another way works?
    CHECK = auto()  # Does the detour in use fail, as a link has?
    RETURN = auto()  # Does the direct path work again?


class Probe(msgspec.Struct, frozen=True):
    """A test of whether large packets pass to `target` and back."""

    purpose: Purpose
    target: MemberId
    via: MemberId
    began_ms: int
    timeout_ms: int


@dataclass(slots=True)
class _Search:
    """The search for a way to one member."""

    due_ms: int = 0  # of the next step
    step: Purpose = Purpose.VERIFY
    is_wanted: bool = True  # false while the planner rests after a direct probe has passed
    is_alive: bool = False  # there was a sign of life since the last attempt that found no way
    has_stalled: bool = False  # on the direct path, as with a wrong MTU
    has_paused: bool = False  # after a refusal
    failures: int = 0  # attempts in a row that found no way
    session: SessionId = NO_SESSION  # of the member, when it was last seen
    direct_timeout_ms: int = DIRECT_TIMEOUT_MS
    untried: list[MemberId] = field(default_factory=list)
    found: MemberId = DIRECT  # the way that waits for the last direct probe
    replaced: MemberId = DIRECT  # the way of the detour that this attempt replaces
    tries_last_relay: bool = False  # this attempt includes a relay that another search has found

    @property
    def seems_dead(self) -> bool:
        """Whether the member has neither a session nor called. A proxy accepts TCP for the dead."""
        return not self.session and (self.has_stalled or not self.is_alive)

    def start_over(self) -> None:
        self.step, self.direct_timeout_ms = Purpose.VERIFY, DIRECT_TIMEOUT_MS
        self.untried, self.replaced, self.tries_last_relay = [], DIRECT, False


@dataclass(slots=True)
class _Detour:
    """A detour in use."""

    via: MemberId
    return_due_ms: int
    check_from_ms: int
    is_suspect: bool = False  # a link has failed on it
    passes: int = 0  # direct probes in a row

    def replacement(self) -> _Search:
        """Return a search for another way."""
        return _Search(step=Purpose.SEARCH, has_paused=True, replaced=self.via)


_OF_SEARCH: Final = (Purpose.VERIFY, Purpose.SEARCH, Purpose.CONFIRM)
_DOUBLINGS_MAX: Final = 10


class DetourPlanner:
    """The detours of one member. Call `poll` after each input, and regularly unless `is_idle`."""

    def __init__(self, me: MemberId) -> None:
        self._me = me
        self._searches: dict[MemberId, _Search] = {}
        self._detours: dict[MemberId, _Detour] = {}
        self._probes: dict[MemberId, list[Probe]] = {}
        self._budget = SearchBudget()
        self._last_relay = DIRECT  # of the last search that has found a way, if it has a relay

    @property
    def probes(self) -> list[Probe]:
        """The probes that should be running."""
        return [probe for of_target in self._probes.values() for probe in of_target]

    @property
    def vias(self) -> dict[MemberId, MemberId]:
        """The member through which each detour leads, by its target."""
        return {target: detour.via for target, detour in self._detours.items()}

    @property
    def is_idle(self) -> bool:
        """Whether nothing will happen before the next input."""
        return not self._searches and not self._detours

    def seeks(self, target: MemberId) -> bool:
        """Return whether a way to this member is being looked for."""
        return target in self._searches and self._searches[target].is_wanted

    # -- input

    def link_failed(self, target: MemberId, members: Records, leader: MemberId) -> None:
        """Note that a connection to a member has broken or could not be opened."""
        if target in self._detours:
            self._detours[target].is_suspect = True
        elif target in members and target != self._me and self._is_needed(members[target], leader):
            search = self._searches.setdefault(target, _Search(session=members[target].session))
            search.is_wanted = True

    def heard(self, target: MemberId, *, on_detour: bool = False) -> None:
        """Note that a member has reached this one, which ends the backoff of a search for it.

        If it came on a detour, the way back probably needs one too, so a search begins.
        """
        if target in self._detours or target == self._me:
            return
        if on_detour:
            self._searches.setdefault(target, _Search()).is_wanted = True
        search = self._searches.get(target)
        if search is not None and search.is_wanted:
            if not self._running(target, *_OF_SEARCH):
                search.due_ms = 0
                if not (on_detour or search.is_alive or search.session or search.untried):
                    search.start_over()  # it may have restarted while the search had to wait
            search.is_alive = True

    def probed(self, probe: Probe, result: Result, now_ms: int) -> None:
        """Handle the result of a probe. One that is no longer wanted is ignored."""
        target, passed = probe.target, result is Result.PASSED
        if probe not in self._probes.get(target, ()):
            return
        self._probes[target].remove(probe)
        if probe.purpose is Purpose.RETURN:
            self._on_return(target, now_ms, passed=passed)
        elif probe.purpose is Purpose.CHECK:
            self._on_check(target, now_ms, passed=passed)
        elif probe.purpose is Purpose.SEARCH:
            self._on_search(probe, now_ms, passed=passed)
        elif passed:
            self._take(target, DIRECT, now_ms)
        elif probe.purpose is Purpose.CONFIRM:
            self._take(target, self._searches[target].found, now_ms)
        else:
            self._on_failed_path(self._searches[target], result, now_ms)

    def poll(self, now_ms: int, members: Records, leader: MemberId) -> None:
        """Begin the probes that are due, and forget the members that have left."""
        for target in [*self._searches, *self._detours]:
            if target not in members:
                self._forget(target)
        for target, detour in self._detours.items():
            self._poll_detour(target, detour, now_ms, members)
        # The budget goes to the leader first, because this member's lease depends on that path.
        for target, search in sorted(
            self._searches.items(),
            key=lambda each: (each[0] != leader, each[1].failures, not each[1].is_alive),
        ):
            self._poll_search(target, search, now_ms, members, leader)

    # -- searches

    def _is_needed(self, record: MemberRecord, leader: MemberId) -> bool:
        """Return whether to look for a member. It can get a session only through a leader."""
        return record.session != NO_SESSION or leader in (self._me, NO_MEMBER)

    def _poll_search(
        self, target: MemberId, search: _Search, now_ms: int, members: Records, leader: MemberId
    ) -> None:
        record = members[target]
        if record.session not in (NO_SESSION, search.session) and search.failures:
            search.due_ms = search.failures = 0  # the member has come back
        search.session = record.session
        search.has_paused |= leader == self._me  # it searches for a crashed member in any case
        if now_ms < search.due_ms:
            return
        if self._budget.has_succeeded(now_ms) and target not in self._detours:
            self._add_last_relay(target, search)
        if self._running(target, *_OF_SEARCH) and not search.untried:
            return
        if not search.is_wanted:
            del self._searches[target]
        elif not (search.is_alive or self._is_needed(record, leader)):
            self._cancel(target, *_OF_SEARCH)
            search.start_over()  # once the member is back
        elif search.step is not Purpose.SEARCH:
            self._begin(Probe(search.step, target, DIRECT, now_ms, search.direct_timeout_ms))
        elif search.untried or self._budget.take(now_ms, seems_dead=search.seems_dead):
            search.untried = search.untried or self._ways(target, search, now_ms, members, leader)
            self._try_next_way(target, search, now_ms)

    def _open_ways(self, target: MemberId) -> list[MemberId]:
        """Return the ways that the search for this member is probing, or has still to try."""
        probes = self._probes.get(target, ())
        running = [probe.via for probe in probes if probe.purpose is Purpose.SEARCH]
        return running + self._searches[target].untried

    def _add_last_relay(self, target: MemberId, search: _Search) -> None:
        """Let a running search try the relay that another has found, which may be the only one."""
        ways, relay = self._open_ways(target), self._last_relay
        if ways and not search.tries_last_relay and relay not in (DIRECT, target, *ways):
            search.tries_last_relay = True
            search.untried.insert(0, relay)

    def _ways(
        self, target: MemberId, search: _Search, now_ms: int, members: Records, leader: MemberId
    ) -> list[MemberId]:
        """Return the ways to try, in order: some relays, and small packets.

        A member of a third zone is likely to reach both ends, and so is the leader. But the leader
        comes late, because a relay's crash should not need an election as well. Each pair of
        members has its own order, which spreads the load, and another one after each failure.
        A search that replaces a detour begins with the direct path, which may have been repaired.

        Without a path to the leader, the table may be old. So members that have no session in it
        are then tried too, because the only relay may have restarted since. They never replace a
        detour that still works, or two of them would keep replacing each other.
        """
        zones = {members[each].zone for each in (self._me, target) if each in members}
        unfit = {self._me, target, search.replaced, *self._detours}
        tries_all = leader in (target, NO_MEMBER) and target not in self._detours
        fit = [m for m in members if (members[m].session or tries_all) and m not in unfit]
        in_use = {way for each in self._searches for way in self._open_ways(each)}

        def must_wait(each: MemberId) -> bool:
            if each != leader and self._budget.has_succeeded(now_ms):
                return False
            return not has_turn(self._me, each, len(fit), now_ms, is_in_use=each in in_use)

        def rank(each: MemberId) -> tuple[int, ...]:
            record, shuffled = members[each], hash((self._me, target, each, search.failures))
            if search.failures % 2:  # the preferred members may be the ones that cannot relay
                return must_wait(each), shuffled
            is_down, is_near = not record.session or self.seeks(each), record.zone in zones
            return is_down, must_wait(each), is_near, each == leader, record.router_only, shuffled

        relays = sorted(fit, key=rank)[:RELAYS_TRIED]
        if leader in fit and leader not in relays and not must_wait(leader):
            relays[-1] = leader
        ways = [target, *relays] if search.has_stalled else [*relays, target]
        return [DIRECT, *ways] if search.replaced else ways

    def _try_next_way(self, target: MemberId, search: _Search, now_ms: int) -> None:
        via = search.untried.pop(0)
        self._begin(Probe(Purpose.SEARCH, target, via, now_ms, DETOUR_TIMEOUT_MS))
        search.due_ms = now_ms + NEXT_WAY_AFTER_MS

    def _on_failed_path(self, search: _Search, result: Result, now_ms: int) -> None:
        search.has_stalled = result is Result.STALLED
        search.is_alive |= search.has_stalled
        if result is Result.REFUSED and not (search.has_paused or search.is_alive):
            search.due_ms, search.has_paused = now_ms + REFUSED_PAUSE_MS, True
        else:
            search.step = Purpose.SEARCH

    def _on_search(self, probe: Probe, now_ms: int, *, passed: bool) -> None:
        target, search = probe.target, self._searches[probe.target]
        if passed:
            self._budget.note_success(now_ms)
            self._last_relay = DIRECT if probe.via == target else probe.via
        if passed and search.replaced:  # the direct path was tried first
            self._take(target, probe.via, now_ms)
        elif passed:
            self._cancel(target, Purpose.SEARCH)
            search.step, search.found, search.untried = Purpose.CONFIRM, probe.via, []
            search.due_ms = now_ms
            search.direct_timeout_ms = max(CONFIRM_TIMEOUT_MS, 2 * (now_ms - probe.began_ms))
        elif not search.untried and not self._running(target, Purpose.SEARCH):
            last_ms = SEARCH_AGAIN_LAST_MS if search.session else SEARCH_FOR_DEAD_LAST_MS
            pause_ms = min(SEARCH_AGAIN_FIRST_MS << min(search.failures, _DOUBLINGS_MAX), last_ms)
            search.due_ms, search.is_alive = now_ms + pause_ms, False
            search.failures += 1
            search.start_over()

    # -- detours in use

    def _take(self, target: MemberId, via: MemberId, now_ms: int) -> None:
        self._forget(target)
        if via == DIRECT:
            self._searches[target] = _Search(now_ms + REST_MS, is_wanted=False)
        else:
            due_ms = now_ms + RETURN_PROBE_EVERY_MS
            self._detours[target] = _Detour(via, due_ms, now_ms + CHECK_AGAIN_MS)

    def _poll_detour(
        self, target: MemberId, detour: _Detour, now_ms: int, members: Records
    ) -> None:
        if now_ms >= detour.return_due_ms and not self._running(target, Purpose.RETURN):
            self._begin(Probe(Purpose.RETURN, target, DIRECT, now_ms, DIRECT_TIMEOUT_MS))
        may_check = now_ms >= detour.check_from_ms and not self._running(target, Purpose.CHECK)
        if detour.is_suspect and may_check:
            detour.is_suspect = False
            self._begin(Probe(Purpose.CHECK, target, detour.via, now_ms, DETOUR_TIMEOUT_MS))
        relay = members.get(detour.via)
        if detour.via == target or (relay is not None and relay.session):
            self._cancel(target, *_OF_SEARCH)
            self._searches.pop(target, None)
        elif target not in self._searches:  # the relay stops or has died; it serves while it can
            self._searches[target] = detour.replacement()

    def _on_return(self, target: MemberId, now_ms: int, *, passed: bool) -> None:
        detour = self._detours[target]
        detour.passes = detour.passes + 1 if passed else 0
        detour.return_due_ms = now_ms + RETURN_PROBE_EVERY_MS
        if detour.passes >= PROBES_TO_RETURN:
            self._forget(target)

    def _on_check(self, target: MemberId, now_ms: int, *, passed: bool) -> None:
        detour = self._detours[target]
        detour.check_from_ms = now_ms + CHECK_AGAIN_MS
        if not passed:
            self._forget(target)
            self._searches[target] = detour.replacement()

    # -- probes

    def _begin(self, probe: Probe) -> None:
        self._probes.setdefault(probe.target, []).append(probe)

    def _running(self, target: MemberId, *purposes: Purpose) -> bool:
        return any(probe.purpose in purposes for probe in self._probes.get(target, ()))

    def _cancel(self, target: MemberId, *purposes: Purpose) -> None:
        if probes := self._probes.get(target):
            probes[:] = [probe for probe in probes if probe.purpose not in purposes]

    def _forget(self, target: MemberId) -> None:
        for by_target in (self._searches, self._detours, self._probes):
            by_target.pop(target, None)
