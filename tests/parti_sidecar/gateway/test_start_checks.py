"""A bare sidecar refuses a gateway that could serve stale state, or give a key two owners."""

import pytest

from parti_operator import names
from parti_sidecar import main
from parti_sidecar.config.sources import load_config, parse_arguments
from parti_sidecar.process.gateway_checks import gateway_refusal
from parti_sidecar.storage.data_dir import ROUTES_NAME

SERVER, STATED = "--gateway-server-url=http://127.0.0.1:1", "--gateway-no-stale-state"
API, MOVED = "--gateway-routes=/api,header=X-Tenant", "--gateway-routes=/api,query=tenant"


@pytest.fixture
def refusal(tmp_path):
    def start(*flags, is_member=False):
        config = load_config(parse_arguments([f"--data-dir={tmp_path}", *flags], ""), {})
        return gateway_refusal(config, is_member=is_member)

    return start


@pytest.mark.parametrize(
    ("flags", "is_refused"),
    [
        ([SERVER], True),
        ([SERVER, f"{STATED}=false"], True),
        ([SERVER, "--advertise-address=a-0.a.shop.svc:5101"], True),
        ([SERVER, STATED], False),
        ([SERVER, "--gateway-evict-path=/cache/{key}"], False),
        ([SERVER, "--gateway-partitions-path=/partitions"], False),
        (["--role=router"], False),
        ([SERVER, f"--advertise-address={names.pod_host('a-1', 'shop', 12)}:5101"], False),
    ],
)
def test_a_new_member_must_say_how_its_server_forgets(refusal, flags, is_refused):
    assert ("gateway_no_stale_state" in refusal(API, *flags)) == is_refused


def test_an_existing_member_starts_with_a_warning(refusal, caplog):
    assert refusal(API, SERVER, is_member=True) == ""
    assert "stale state" in caplog.text


@pytest.mark.parametrize("own", [[SERVER, STATED], ["--role=router"]])
def test_a_member_changes_a_key_only_with_the_override(refusal, own):
    assert refusal(MOVED, *own) == refusal(API, *own) == "", "it has not joined yet"
    for _ in range(2):
        assert "gateway_allow_key_change" in refusal(MOVED, *own, is_member=True)
    added = '--gateway-routes=[{"path": "/api", "header": "X-Tenant"}, {"path": "/docs/{key}"}]'
    assert refusal(added, *own, is_member=True) == ""
    assert refusal(MOVED, *own, "--gateway-allow-key-change", is_member=True) == ""
    assert refusal(MOVED, *own, is_member=True) == ""


def test_a_member_may_give_a_local_path_a_key_and_roll_that_back(refusal):
    pages = '{"path": "/", "local": true}'
    for routes in (pages, '{"path": "/docs/{key}"}, ' + pages, pages):
        assert refusal(f"--gateway-routes=[{routes}]", SERVER, STATED, is_member=True) == ""


def test_a_damaged_record_is_not_taken_for_unchanged_routes(refusal, tmp_path):
    (tmp_path / ROUTES_NAME).write_text("[{")
    assert "damaged" in refusal(API, SERVER, STATED, is_member=True)


def test_the_command_exits_with_the_remedy(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr(main, "set_up_logs", lambda *_, **__: None)
    monkeypatch.setattr(main, "grpc_environment", dict)
    monkeypatch.setattr(main, "_run_process", lambda *_: 0)
    flags = [f"--data-dir={tmp_path}", API, SERVER]
    assert main.start(flags, {}) == main.EXIT_CANNOT_START
    assert "gateway_evict_path" in capsys.readouterr().err
    assert main.start([*flags, STATED], {}) == 0
