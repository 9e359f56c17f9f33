"""Generated code is current, and Python's enums and constants agree with the protocol."""

import shutil
from enum import IntEnum
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import fields

import parti
import parti_shard.errors
from parti import _limits as sdk_limits
from parti._sending import pending as sdk_pending
from parti_proto import admin_pb2, app_pb2, errors_pb2
from parti_shard import ids, limits
from parti_shard.state_machine.commands import Intent
from parti_shard.state_machine.policy import Policy
from parti_shard.state_machine.table import Phase
from tools import generate_protos


def test_generated_code_is_up_to_date(tmp_path: Path) -> None:
    fresh = tmp_path / "parti_proto"
    generate_protos.generate(fresh)
    assert generate_protos.differences(fresh) == []


def test_the_drift_check_notices_every_kind_of_difference(tmp_path: Path) -> None:
    fresh = tmp_path / "parti_proto"
    shutil.copytree(generate_protos.TARGET, fresh, ignore=shutil.ignore_patterns("*pycache*"))
    (fresh / "py.typed").unlink()
    assert generate_protos.differences(fresh) == []
    (fresh / "app_pb2.py").write_text("# changed by hand\n")
    (fresh / "peer_pb2.py").unlink()
    (fresh / "extra_pb2.py").write_text("")
    assert generate_protos.differences(fresh) == ["app_pb2.py", "extra_pb2.py", "peer_pb2.py"]


@pytest.mark.parametrize(
    ("ours", "theirs"),
    [
        (parti.Reason, errors_pb2.Reason),
        (parti_shard.errors.Reason, errors_pb2.Reason),
        (parti.Executed, errors_pb2.Executed),
        (parti_shard.errors.Executed, errors_pb2.Executed),
        (parti.Phase, app_pb2.Phase),
        (Phase, app_pb2.Phase),
        (Intent, admin_pb2.Intent),
    ],
)
def test_enum_has_the_names_and_numbers_of_the_protocol(ours: type[IntEnum], theirs: Any) -> None:
    prefix = f"{theirs.DESCRIPTOR.name.upper()}_"
    assert {one.name: one.value for one in ours} == {
        name.removeprefix(prefix): number for name, number in theirs.items()
    }


def test_policy_has_the_fields_of_the_protocol() -> None:
    assert [field.name for field in fields(Policy)] == [
        field.name for field in admin_pb2.Policy.DESCRIPTOR.fields
    ]


def test_sdk_and_sidecar_use_the_same_limits() -> None:
    router = limits.RouterLimits()
    assert sdk_limits.PROTOCOL_VERSION == limits.PROTOCOL_VERSION
    assert router.key_bytes_max == sdk_limits.KEY_BYTES_MAX
    assert router.headers_bytes_max == sdk_limits.HEADERS_BYTES_MAX
    assert router.timeout_ms_max == sdk_limits.TIMEOUT_MS_MAX
    assert router.frame_items_max >= sdk_limits.FRAME_ITEMS_MAX
    assert sdk_pending.BY_KEY == ids.BY_KEY
