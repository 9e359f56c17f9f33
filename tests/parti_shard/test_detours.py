"""The planner of detours, against a model of the network in virtual time."""

import random
from collections import Counter
from itertools import combinations

import pytest
from msgspec.structs import replace

from parti_shard import detours
from parti_shard.detours import DIRECT, DetourPlanner, Purpose, Result
from parti_shard.ids import NO_MEMBER
from parti_shard.state_machine.commands import MemberRecord

ME, TARGET, LEADER = 1, 2, 3
STEP_MS = 50
CONNECT_MS = 600
LINK_RETRY_MS = 2_000
S = 1_000


class World:
    """One planner, whose member keeps a link to TARGET while `has_link` is set."""

    def __init__(self, count=5, zones=""):
        self.members = {
            each: MemberRecord(f"m{each}", "", zones[each - 1 : each], session=each)
            for each in range(1, count + 1)
        }
        self.leader = LEADER
        self.faults: dict[frozenset, Result] = {}  # by pair; STALLED is a wrong MTU
        self.down: dict[int, Result] = {}  # members that answer on no path
        self.has_link = True
        self.latency_ms = 0
        self.planner = DetourPlanner(ME)
        self.now_ms = 1_000_000
        self.begun = []
        self.vias = [DIRECT]  # in the order of their use

    @property
    def via(self):
        return self.planner.vias.get(TARGET, DIRECT)

    def cut(self, a=ME, b=TARGET, how=Result.SILENT):
        self.faults[frozenset((a, b))] = how

    def set_session(self, member, session):
        self.members[member] = replace(self.members[member], session=session)

    def _hop(self, a, b):
        return self.down.get(b) or self.faults.get(frozenset((a, b)), Result.PASSED)

    def lose(self, members, how=Result.SILENT, *, sessions_end=True):
        """Let further members die, to which the planner's member has links."""
        for each in members:
            self.down[each] = how
            self.planner.link_failed(each, self.members, self.leader)
            if sessions_end:
                self.set_session(each, 0)

    def result(self, via, target=TARGET):
        if via == DIRECT:
            return self._hop(ME, target)
        if via == target:
            is_mtu = target not in self.down and self._hop(ME, target) is Result.STALLED
            return Result.PASSED if is_mtu else self._hop(ME, target)
        first = self._hop(ME, via)
        return self._hop(via, target) if first is Result.PASSED else first

    def _step(self):
        self.now_ms += STEP_MS
        is_retry = self.has_link and self.now_ms % LINK_RETRY_MS == STEP_MS
        if is_retry and self.result(self.via) is not Result.PASSED:
            self.planner.link_failed(TARGET, self.members, self.leader)
        for probe in self.planner.probes:
            result = self.result(probe.via, probe.target)
            silent_ms = CONNECT_MS if probe.via == DIRECT else probe.timeout_ms
            takes_ms = {Result.SILENT: silent_ms, Result.STALLED: probe.timeout_ms}.get(result, 0)
            if result is Result.PASSED and self.latency_ms > probe.timeout_ms:
                result, takes_ms = Result.STALLED, probe.timeout_ms
            elif result is Result.PASSED:
                takes_ms = self.latency_ms
            if self.now_ms >= probe.began_ms + takes_ms:
                self.planner.probed(probe, result, self.now_ms)
        self.planner.poll(self.now_ms, self.members, self.leader)
        self.begun += [probe for probe in self.planner.probes if probe.began_ms == self.now_ms]
        if self.via != self.vias[-1]:
            self.vias.append(self.via)

    def run(self, duration_ms):
        for _ in range(duration_ms // STEP_MS):
            self._step()

    def until(self, condition, within_ms):
        end_ms = self.now_ms + within_ms
        while not condition():
            assert self.now_ms < end_ms, (self.via, self.begun[-8:])
            self._step()

    def until_served(self, within_ms):
        self.until(lambda: self.result(self.via) is Result.PASSED, within_ms)

    def purposes(self):
        return Counter(probe.purpose for probe in self.begun)


def test_a_healthy_cluster_is_never_probed():
    world = World()
    world.planner.heard(TARGET)
    world.run(10 * S)
    assert (world.begun, world.planner.is_idle) == ([], True)


def test_links_that_fail_on_a_working_path_cause_few_probes_and_no_detour():
    world = World()
    for _ in range(100):
        world.planner.link_failed(TARGET, world.members, LEADER)
        world.run(100)
    world.run(2 * detours.REST_MS + 200)
    assert world.purposes() == {Purpose.VERIFY: 6}
    assert world.planner.is_idle


# A link needs 2.2 s to notice a fault, and G9 allows 6 s, or 10 s for the MTU.
@pytest.mark.parametrize(
    ("how", "within_ms", "ways"),
    [
        (Result.SILENT, 2_000, {4, 5}),
        (Result.REFUSED, 3_000, {4, 5}),
        (Result.STALLED, 4_500, {TARGET}),
    ],
)
def test_a_failed_path_gets_a_detour_that_stays(how, within_ms, ways):
    world = World()
    world.cut(how=how)
    world.until_served(within_ms)
    world.run(60 * S)
    assert len(world.vias) == 2
    assert world.via in ways, "the leader is spared"


def test_a_relay_of_a_third_zone_is_tried_first_and_the_leader_in_any_case():
    world = World(12, "abaababababc")
    world.cut()
    world.down = dict.fromkeys(range(4, 13), Result.SILENT)
    world.until_served(3 * S)
    tried = [probe.via for probe in world.begun if probe.purpose is Purpose.SEARCH]
    assert (tried[0], tried[2]) == (12, LEADER)


def test_the_direct_path_returns_only_after_30_s_of_good_probes():
    world = World()
    world.cut()
    world.until_served(2 * S)
    for _ in range(3):
        world.faults.clear()
        world.run(29 * S)
        world.cut()
        world.run(6 * S)
    assert len(world.vias) == 2
    world.faults.clear()
    world.until(lambda: world.planner.is_idle, 37 * S)
    assert world.via == DIRECT


@pytest.mark.parametrize("how", [Result.REFUSED, Result.SILENT])
def test_a_follower_opens_no_tunnel_for_a_crashed_member(how):
    world = World()
    world.down[TARGET] = how
    world.run(2_100 if how is Result.REFUSED else 500)  # a silent crash is noticed 2 s later
    world.set_session(TARGET, 0)
    world.run(100 * S)
    assert world.purposes() == {Purpose.VERIFY: 1}


def test_a_follower_ignores_a_member_that_has_stopped():
    world = World()
    world.down[TARGET] = Result.REFUSED
    world.set_session(TARGET, 0)
    world.run(5 * S)
    assert (world.begun, world.planner.is_idle) == ([], True)


@pytest.mark.parametrize("leader", [ME, NO_MEMBER])
@pytest.mark.parametrize("sign", ["session", "connection"])
def test_searches_for_a_dead_member_back_off_until_a_sign_of_life(leader, sign):
    world = World()
    world.leader, world.down[TARGET] = leader, Result.REFUSED
    world.set_session(TARGET, 0)
    world.run(75 * S)
    assert world.purposes()[Purpose.VERIFY] == 8 + (leader != ME), "only a follower pauses at first"
    world.down.clear()
    world.cut()
    if sign == "session":
        world.set_session(TARGET, 9)
    else:
        world.planner.heard(TARGET)
    world.until_served(2 * S)


def test_a_paused_search_continues_when_the_member_has_a_session_again():
    world = World()
    world.cut()
    world.run(200)
    world.set_session(TARGET, 0)
    world.has_link = False
    world.run(10 * S)
    assert world.via == DIRECT
    world.set_session(TARGET, 9)
    world.until_served(2 * S)


def test_a_member_that_arrives_on_a_detour_gets_one_in_return_without_a_pause():
    world = World()
    world.has_link = False
    world.cut(how=Result.REFUSED)
    world.set_session(TARGET, 0)
    world.planner.heard(TARGET, on_detour=True)
    world.until_served(1 * S)


@pytest.mark.parametrize("frozen_ms", range(500, 9_000, 500))
def test_a_member_that_was_frozen_gets_no_detour(frozen_ms):
    world = World()
    world.down[TARGET] = Result.STALLED
    world.run(frozen_ms)
    world.down.clear()
    world.until(lambda: world.planner.is_idle, 5 * S)
    assert world.vias == [DIRECT]


def test_a_member_that_is_slow_on_every_path_gets_no_detour():
    world = World()
    world.latency_ms = detours.DIRECT_TIMEOUT_MS + 200
    world.planner.link_failed(TARGET, world.members, LEADER)
    world.until(lambda: world.planner.is_idle, 20 * S)
    assert (world.vias, world.purposes()[Purpose.CONFIRM]) == ([DIRECT], 1)


@pytest.mark.parametrize("end", ["killed", "stops", "removed"])
def test_another_relay_takes_over(end):
    world = World()
    world.cut()
    world.until_served(2 * S)
    relay = world.via
    if end == "killed":
        world.down[relay] = Result.REFUSED
    elif end == "stops":
        world.set_session(relay, 0)
    else:
        del world.members[relay]
    world.until(lambda: world.via not in (relay, DIRECT), 500 + LINK_RETRY_MS * (end == "killed"))
    assert end == "killed" or DIRECT not in world.vias[1:], "a relay serves while it can"


@pytest.mark.parametrize("leader", [TARGET, NO_MEMBER])
@pytest.mark.parametrize(("count", "within_ms"), [(3, 6 * S), (4, 6 * S), (5, 6 * S), (9, 60 * S)])
def test_a_member_without_a_path_to_the_leader_finds_a_relay_whose_session_it_lacks(
    leader, count, within_ms
):
    """The only relay has restarted, and its new session is not in this member's table."""
    world = World(count)
    world.leader, relay = leader, count
    for each in range(TARGET, relay):
        world.cut(ME, each)
    world.until_served(60 * S)
    world.set_session(relay, 0)
    world.down[relay] = Result.REFUSED
    world.run(20 * S)
    world.down.clear()
    world.until_served(within_ms + detours.DETOUR_TIMEOUT_MS)
    world.run(30 * S)
    assert world.vias == [DIRECT, relay, DIRECT, relay]


def test_relays_with_a_session_are_tried_first():
    world = World(12, "abcccccccccb")
    world.leader = TARGET
    for each in range(3, 12):
        world.set_session(each, 0)
    world.cut()
    world.until_served(2 * S)
    assert world.via == 12


def test_a_relay_without_a_session_does_not_replace_another():
    world = World()
    world.leader = TARGET
    for each in (3, 4, 5):
        world.set_session(each, 0)
    world.cut()
    world.until_served(2 * S)
    world.run(30 * S)
    assert len(world.vias) == 2


def test_a_member_with_a_current_table_tries_no_relay_without_a_session():
    world = World()
    world.cut()
    world.down = dict.fromkeys((LEADER, 4, 5), Result.REFUSED)
    world.set_session(5, 0)
    world.run(30 * S)
    assert {probe.via for probe in world.begun} == {DIRECT, TARGET, LEADER, 4}


def test_a_member_that_needs_a_detour_itself_is_not_tried_as_a_relay():
    world = World(5, "abaca")
    world.cut(ME, 4)
    world.planner.link_failed(4, world.members, LEADER)
    world.until(lambda: 4 in world.planner.vias, 2 * S)
    world.cut()
    world.until_served(4 * S)
    assert 4 not in {probe.via for probe in world.begun if probe.target == TARGET}


def test_a_failed_detour_gives_way_to_a_direct_path_that_was_just_repaired():
    world = World()
    world.cut()
    world.until_served(2 * S)
    relay = world.via
    world.faults.clear()
    world.down[relay] = Result.REFUSED
    world.run(10 * S)
    assert (world.vias, world.planner.is_idle) == ([DIRECT, relay, DIRECT], True)


def leader_of_dead_members(how=Result.SILENT):
    world = World(35)
    world.leader = ME
    world.lose(range(6, 36), how)
    world.run(20 * S)
    return world


@pytest.mark.parametrize("how", [Result.SILENT, Result.REFUSED, Result.STALLED])
def test_the_leader_searches_for_dead_members_slowly_and_in_turn(how):
    world = leader_of_dead_members(how)
    assert world.purposes()[Purpose.SEARCH] <= 8 * (detours.RELAYS_TRIED + 1)
    assert len({probe.target for probe in world.begun if probe.via != DIRECT}) == 7


@pytest.mark.parametrize("sign", ["session", "connection"])
def test_dead_members_do_not_delay_the_search_for_one_with_a_sign_of_life(sign):
    world = leader_of_dead_members()
    world.cut()
    if sign == "connection":
        world.set_session(TARGET, 0)
        world.planner.heard(TARGET, on_detour=True)
    world.until_served(2 * S)


def test_a_member_that_accepts_connections_goes_before_silent_ones():
    world = leader_of_dead_members()
    world.cut(how=Result.STALLED)
    world.set_session(TARGET, 0)
    world.until_served(8 * S)


def test_the_search_for_the_leader_goes_first_and_avoids_unreachable_relays():
    world = World(30)
    world.leader = TARGET
    world.lose(range(4, 31), sessions_end=False)
    world.cut()
    world.until_served(2 * S)


def test_members_that_restart_while_their_searches_wait_cause_no_tunnel():
    world = leader_of_dead_members()
    world.down.clear()
    world.begun.clear()
    for each in range(20, 36):
        world.planner.heard(each)
    world.run(1 * S)
    assert {probe.via for probe in world.begun if probe.target >= 20} == {DIRECT}


def test_a_removed_member_is_forgotten():
    world = World()
    world.cut()
    world.until_served(2 * S)
    del world.members[TARGET]
    world.run(STEP_MS)
    assert (world.planner.is_idle, world.planner.probes) == (True, [])


@pytest.mark.slow_cases
@pytest.mark.parametrize("seed", range(40))
def test_after_any_history_a_way_is_found_if_one_exists_and_all_ends_with_the_faults(seed):
    rng = random.Random(seed)
    world = World(rng.randint(3, 6), "".join(rng.choices("abc", k=6)))
    others, failures = list(world.members)[1:], [Result.SILENT, Result.REFUSED, Result.STALLED]
    for turn in range(12):
        pairs = [pair for pair in combinations(world.members, 2) if rng.random() < 0.3]
        world.faults = {frozenset(pair): rng.choice(failures) for pair in pairs}
        if rng.random() < 0.7:
            world.cut(how=rng.choice(failures))
        world.down = {each: rng.choice(failures) for each in others if rng.random() < 0.15}
        for each in others:
            world.set_session(each, 0 if each in world.down else 10 * turn + each)
        world.leader = rng.choice([NO_MEMBER, *world.members])
        if rng.random() < 0.3:
            world.planner.heard(TARGET, on_detour=rng.random() < 0.5)
        world.run(rng.choice((50, 500, 3 * S, 8 * S)))
        assert len(world.planner.probes) <= detours.RELAYS_TRIED + 3
        if rng.random() < 0.5 and Result.PASSED in map(world.result, [DIRECT, *others]):
            world.until_served(40 * S)
    world.faults, world.down = {}, {}
    for each in others:
        world.set_session(each, 1_000 + each)
    world.until(lambda: world.planner.is_idle, 45 * S)
    assert (world.via, world.planner.probes) == (DIRECT, [])
