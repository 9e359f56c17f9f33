"""How long connections stay open that are not reused."""

from parti_http1_client.dialling import Endpoint
from parti_http1_client.pool import SPENT_MAX, SPENT_MS, IdlePool


class Fake:
    is_open = True

    def close(self):
        self.is_open = False


def pool_with_spent(count):
    pool = IdlePool(Endpoint("127.0.0.1", 1), Fake, lambda: 0, lambda _error: None)
    spent = [Fake() for _ in range(count)]
    for at_ms, each in enumerate(spent):
        pool.close_later(each, at_ms)
    return pool, spent


def test_a_spent_connection_is_never_taken_and_stays_open_until_its_time_or_the_pools_end():
    pool, spent = pool_with_spent(2)
    assert pool.take(1) is None
    pool.close_idle()
    pool.expire(SPENT_MS)
    assert [each.is_open for each in spent] == [False, True]
    pool.close()
    assert not spent[1].is_open


def test_beyond_the_limit_the_oldest_spent_connection_is_closed():
    _, spent = pool_with_spent(SPENT_MAX + 1)
    assert [each.is_open for each in spent] == [False] + [True] * SPENT_MAX
