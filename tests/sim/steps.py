"""Steps of tests that direct a simulated cluster."""

from tests.sim.timeline import MS, S


def run_for(sim, duration_us):
    sim.timeline.run_until(sim.timeline.now_us + duration_us)


def wait(sim, condition, within_us):
    end_us = sim.timeline.now_us + within_us
    while not condition():
        assert sim.timeline.now_us < end_us, "\n".join(list(sim.event_log)[-40:])
        run_for(sim, 20 * MS)


def voters(sim):
    """Return the running voters, the leader first."""
    wait(sim, sim.leader, 3 * S)
    leader = sim.leader()
    return [leader, *(p for p in sim.processes() if p.me in leader.member.voters and p != leader)]


def stop(sim, *processes, within_us=3 * S):
    for process in processes:
        process.stop_gracefully(lambda: None)
    wait(sim, lambda: not any(process.alive for process in processes), within_us)
