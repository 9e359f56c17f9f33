"""Prometheus accepts the chart's alerts, and fires them only for failing series."""

import pytest

from tests.charts.promtool import evaluate, promtool

pytestmark = pytest.mark.external
POD = 'namespace="shop",parti_dev_cluster="orders",pod="orders-0"'


def responses(code):
    return {
        'parti_gateway_responses_total{code="200"}': "0+90x15",
        f'parti_gateway_responses_total{{code="{code}"}}': "0+10x15",
    }


def messages(*, abandoned, expired=0, accepted=600):
    series = {
        "parti_messages_accepted_total{}": f"0+{accepted}x15",
        "parti_messages_abandoned_total{}": f"0+{abandoned}x15",
    }
    failed = {'parti_messages_failed_total{reason="deadline_exceeded"}': f"0+{expired}x15"}
    return series | failed if expired else series


def ended(reason):
    failed = {f'parti_messages_failed_total{{reason="{reason}"}}': "0+100x15"}
    return messages(abandoned=0) | failed


def requests(*, abandoned):
    return {
        'parti_gateway_requests_total{outcome="answered"}': "0+200x15",
        'parti_gateway_requests_total{outcome="abandoned"}': f"0+{abandoned}x15",
    }


# For each alert: series that must fire it and series that must not, with one value per minute.
CASES = {
    "PartiPartitionConfined": (
        {'parti_partition_confined{partition="37"}': "_x10 1x5"},
        {'parti_partition_confined{partition="37"}': "_x15 1"},
    ),
    "PartiWorkerUnhealthy": (
        {'parti_worker_unhealthy{check="database"}': "_x10 1x5"},
        {'parti_worker_unhealthy{check="database"}': "_x15 1"},
    ),
    "PartiFeedStopped": (
        {'parti_feed_stopped_partitions{feed="a"}': "0x12 1x3"},
        {'parti_feed_stopped_partitions{feed="a"}': "1x12 0x3", "parti_feed_gaps{}": "0+1x15"},
    ),
    "PartiDatabaseFailing": (
        {"parti_entity_database_failing{}": "0x9 1x5"},
        {"parti_entity_database_failing{}": "0x14 1"},
    ),
    "PartiMajorityOnOneNode": (
        {"parti_operator_cluster_majority_on_one_node{}": "1x15"},
        {"parti_operator_cluster_majority_on_one_node{}": "0x9 1x5"},
    ),
    "PartiDatabaseLostCommits": (
        {"parti_entity_lost_commits_total{}": "0x13 4 4"},
        {"parti_entity_lost_commits_total{}": "4x15"},
    ),
    "PartiCallsFailing": (
        {"parti_entity_call_failures_total{}": "0+5x15", "parti_entity_turns_total{}": "7x15"},
        {"parti_entity_call_failures_total{}": "0+1x15", "parti_entity_turns_total{}": "0+99x15"},
    ),
    "PartiMessagesFailing": (
        {"parti_messages_failed_total{}": "0+5x15", "parti_messages_accepted_total{}": "0+99x15"},
        {"parti_messages_failed_total{}": "0x15", "parti_messages_accepted_total{}": "0+99x15"},
    ),
    "PartiMessagesFailing with viewers who leave": (ended("handler_failed"), ended("cancelled")),
    "PartiLeaderUnstable": (
        {"parti_raft_takeovers_total{}": "0x12 1 2 3"},
        {"parti_raft_takeovers_total{}": "0x13 1 2", "parti_raft_leader_changes_total{}": "0+1x15"},
    ),
    "PartiLeaderUnstable without takeovers, but not for a pod that has left": (
        {"parti_raft_takeovers_total{}": "0x15", "parti_raft_leader_changes_total{}": "0+2x15"},
        {"parti_raft_takeovers_total{}": "0x8", "parti_raft_leader_changes_total{}": "0+1x8"},
    ),
    "PartiSidecarsDown unless the cluster is new": (
        {"up{}": "1x5 0x9", "parti_raft_leader{}": "1x5 stale"},
        {"up{}": "0x15"},
    ),
    "PartiSidecarsDown beside an entity host, unless the cluster is deleted": (
        {'up{container="host"}': "1x15", "parti_raft_leader{}": "1x5 stale"},
        {"up{}": "1x5 stale", "parti_raft_leader{}": "1x5 stale"},
    ),
    "PartiStorageStalled": (
        {"parti_storage_stalled_seconds{}": "0x13 10 70"},
        {"parti_storage_stalled_seconds{}": "0.1x14 8"},
    ),
    "PartiCallsExpiring": (messages(expired=400, abandoned=0), messages(expired=200, abandoned=50)),
    "PartiCallsExpiring with callers that give up": (
        messages(abandoned=400),
        messages(abandoned=5, accepted=6),
    ),
    "PartiCallsExpiring behind the gateway": (requests(abandoned=400), requests(abandoned=100)),
    "PartiRemindersLate": (
        {"parti_entity_due_late_seconds{}": "0+30x15"},
        {"parti_entity_due_late_seconds{}": "1x12 600x2"},
    ),
    "PartiTellsBlocked": (
        {"parti_entity_blocked_seconds{}": "3600+60x15"},
        {"parti_entity_blocked_seconds{}": "0+60x15"},
    ),
    "PartiCallKillsApplication": (
        {"parti_entity_crashes_total{}": "0x13 1 1"},
        {"parti_entity_crashes_total{}": "3x15"},
    ),
    "PartiCallKillsApplication with a sidecar that has no entities": (
        {"parti_calls_crashing_total{}": "0x13 1 1"},
        {"parti_calls_crashing_total{}": "3x15"},
    ),
    "PartiRequestsFailing": (responses("500"), responses("404")),
    "PartiRequestsFailing with gRPC": (responses("UNAVAILABLE"), responses("NOT_FOUND")),
}

# For each alert: the counter of failures, and the counter that it is compared with.
SHARES = {
    "PartiMessagesFailing": ("parti_messages_failed_total{}", "parti_messages_accepted_total{}"),
    "PartiCallsFailing": ("parti_entity_call_failures_total{}", "parti_entity_turns_total{}"),
    "PartiRequestsFailing": tuple(reversed(responses("500"))),
    "PartiOutcomesUnknown": ('parti_messages_failed_total{reason="owner_lost"}', "up{}"),
}


def case(alert, series, *, fires, minute=15):
    firing = f'ALERTS{{alertname="{alert}",alertstate="firing"}}'
    labels = '{namespace="shop",parti_dev_cluster="orders"}'
    check = {
        "expr": f"count by (namespace, parti_dev_cluster) ({firing})",
        "eval_time": f"{minute}m",
        "exp_samples": [{"labels": labels, "value": 1}] if fires else [],
    }
    given = [
        {"series": name.replace("{", f"{{{POD},"), "values": values}
        for name, values in series.items()
    ]
    return {"interval": "1m", "input_series": given, "promql_expr_test": [check]}


def test_every_rule_and_template_is_valid(tmp_path):
    promtool(tmp_path, "check", "rules", "rules.yaml")


@pytest.mark.parametrize("title", CASES)
def test_an_alert_fires_only_for_a_lasting_or_large_failure(tmp_path, title):
    alert, (failing, sound) = title.split()[0], CASES[title]
    evaluate(tmp_path, [case(alert, failing, fires=True), case(alert, sound, fires=False)])


@pytest.mark.parametrize("alert", SHARES)
def test_an_alert_does_not_begin_after_its_outage_has_ended(tmp_path, alert):
    failures, others = SHARES[alert]
    short = {failures: "0 0 90 180 270x20", others: "0+99x24"}
    lasting = {failures: "0+90x24", others: "0+99x24"}
    quiet = [case(alert, short, fires=False, minute=minute) for minute in range(5, 22)]
    evaluate(tmp_path, [*quiet, case(alert, lasting, fires=True, minute=20)])


@pytest.mark.parametrize(
    ("alert", "counter"),
    [
        ("PartiCallersRefused", 'parti_connections_refused_total{reason="role"}'),
        ("PartiOperatorActionsFailing", 'parti_operator_actions_total{outcome="failed"}'),
    ],
)
def test_a_burst_of_failures_raises_no_alert_minutes_later(tmp_path, alert, counter):
    fired = f'count(max_over_time(ALERTS{{alertname="{alert}",alertstate="firing"}}[24m]))'
    expected = {"0 0 90 180 270x20": [], "0+90x24": [{"labels": "{}", "value": 1}]}
    tests = [
        {
            "interval": "1m",
            "input_series": [{"series": counter, "values": values}],
            "promql_expr_test": [{"expr": fired, "eval_time": "24m", "exp_samples": samples}],
        }
        for values, samples in expected.items()
    ]
    evaluate(tmp_path, tests)
