"""Measures how late reminders run when many are stored, and after a complete outage."""

import asyncio
import time
from typing import Final

import parti
from tests.bench.entities.cluster import WAIT_S, cluster_on, each
from tests.bench.entities.workers import Alarm
from tests.bench.stats import quantile
from tests.support.postgres import Postgres

PER_ENTITY: Final = 100
PER_SECOND: Final = 200
DAY_S: Final = 86_400


async def late_and_overdue(postgres: Postgres, stored: int, members: int = 3) -> str:
    url, overdue = postgres.fresh_url(), stored // 50
    table = f"{url.rpartition('=')[2]}.parti_due"
    with cluster_on(url, members=members) as cluster:
        async with parti.Client(cluster.addresses("m1").app) as client:

            def alarm(group: str, number: int) -> Alarm:
                return client.entity(Alarm, f"{group}{number}", timeout=WAIT_S)

            async def rings(group: str, count: int) -> list[float]:
                waiting = (
                    f"SELECT 1 FROM {table} WHERE kind = 'Alarm' AND key LIKE '{group}%' LIMIT 1"
                )
                async with asyncio.timeout(WAIT_S):
                    while postgres.sql(waiting):  # noqa: ASYNC110
                        await asyncio.sleep(0.3)
                found = await each(count, lambda number: alarm(group, number).read())
                assert all(len(one) == 1 for one in found), "each must run once"
                return sorted(late_s for (late_s,) in found)

            far_s = time.time() + DAY_S
            await each(stored // PER_ENTITY, lambda n: alarm("far", n).set(far_s, PER_ENTITY), 32)
            size = postgres.sql(f"SELECT pg_size_pretty(pg_total_relation_size('{table}'))")
            count, soon_s = stored // 1000, time.time() + 1
            await each(count, lambda n: alarm("soon", n).set(soon_s + n / PER_SECOND))
            await asyncio.sleep(soon_s + count / PER_SECOND - time.time())
            late_s = await rings("soon", count)

            await each(overdue, lambda n: alarm("missed", n).set(far_s))
            for name in cluster.running():
                cluster.kill(name)
            # Make these rows overdue by moving them two days back while all members are down.
            postgres.sql(
                f"UPDATE {table} SET at_ms = at_ms - {2000 * DAY_S} WHERE key LIKE 'missed%'"
            )
            postgres.crash()
            postgres.start()
            started_s = time.time()
            cluster.start_ended(timeout_s=WAIT_S)
            ran_s = [far_s + one - started_s for one in await rings("missed", overdue)]
    assert postgres.sql(f"SELECT count(*) FROM {table}") == str(stored)
    return (
        f"{stored:,} reminders stored ({size}); {count:,} more ran late by "
        f"{quantile(late_s, 0.5) * 1000:.0f} ms (median), {quantile(late_s, 0.99) * 1000:.0f} ms "
        f"(p99); {overdue:,} overdue ones ran once each, from {ran_s[0]:.1f} s to "
        f"{ran_s[-1]:.1f} s after the members were started"
    )
