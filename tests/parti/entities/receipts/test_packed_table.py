"""The packed table agrees with a dict, and stays small."""

import random
import sys

import pytest

from parti.entities._runtime.packed_table import KEY_BYTES, VALUE_BYTES, PackedTable


@pytest.mark.slow_cases
@pytest.mark.parametrize("bucket_records", [2, 12, 1_000])
def test_it_agrees_with_a_dict_although_buckets_and_parts_of_records_collide(bucket_records):
    draw, table, model, now = random.Random(bucket_records), PackedTable(bucket_records), {}, 0
    for _ in range(2_000):
        # Nearly all bytes are zero, so a key also occurs across the fields of other records.
        key = (draw.randrange(8) << 8 * draw.randrange(KEY_BYTES)).to_bytes(KEY_BYTES)
        assert table.get(key) == model.get(key)
        if key not in model:
            model[key] = (draw.randrange(8).to_bytes(VALUE_BYTES), now + draw.randrange(30))
            table.add(key, *model[key])
        if draw.random() < 0.1:
            now += draw.choice([1] * 40 + [100])
            table.expire(now)
            model = {key: one for key, one in model.items() if one[1] >= now}


def test_the_end_of_a_key_and_the_start_of_its_value_are_no_key():
    table, data = PackedTable(), bytes(range(KEY_BYTES + VALUE_BYTES))
    table.add(data[:KEY_BYTES], data[KEY_BYTES:], 1)
    table.add(b"another key".ljust(KEY_BYTES), b"", 1)
    assert table.get(data[1 : 1 + KEY_BYTES]) is None


@pytest.mark.parametrize("expiry", [-5, 1 << 40])
def test_an_expiry_out_of_range_is_not_early(expiry):
    table = PackedTable()
    table.add(bytes(KEY_BYTES), b"", expiry)
    table.expire(expiry)
    assert table.get(bytes(KEY_BYTES))


@pytest.mark.slow
def test_a_steady_load_needs_less_than_64_bytes_for_each_live_record():
    draw, table = random.Random(0), PackedTable()
    for now in range(100):
        for _ in range(500):
            table.add(draw.randbytes(KEY_BYTES), b"", now + 19)
        table.expire(now)
    assert sum(map(sys.getsizeof, table._buckets)) < 50 * 20 * 500
    assert max(map(len, table._buckets)) < 8_000
