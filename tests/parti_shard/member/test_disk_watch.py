"""The timing of this member's writes and of the cluster's commits."""

from parti_shard.member.disk_watch import CommitTimer, DiskWatch


def test_a_stall_gets_one_warning_and_its_end_one_event():
    watch = DiskWatch()
    events = [each for ms in range(0, 9_001, 50) for each in watch.tick(ms, is_writing=True)]
    events += watch.written() + watch.written()
    assert [(e.is_warning, e.details["stalled_ms"]) for e in events] == [
        (True, 2_000),
        (False, 9_000),
    ]
    assert watch.stalled_ms == 0


def test_a_paused_process_does_not_blame_its_disk():
    watch = DiskWatch()
    assert not watch.tick(0, is_writing=True) + watch.tick(60_000, is_writing=True)


def test_the_time_of_a_commit_is_kept_until_the_next_one():
    timer, seen = CommitTimer(), []
    ticks = [(0, 5, 4), (100, 6, 4), (950, 6, 5), (1_000, 6, 6), (5_000, 7, 6), (5_050, 7, 7)]
    for now_ms, last, commit in ticks:
        timer.tick(now_ms, last, commit)
        seen.append(timer.latest_ms)
    assert seen == [0, 0, 950, 950, 950, 50]
