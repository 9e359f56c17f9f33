"""`parti top`: message rates per member, and the busiest partitions and keys."""

import time

import click

from parti_cli import output
from parti_cli.connection import AdminConnection
from parti_cli.params.members import format_id
from parti_cli.params.numbers import Whole
from parti_cli.params.options import Settings, admin_options
from parti_common.text.problems import handler_errors, problem_lines, unreported_lines
from parti_common.text.traffic import UNKNOWN, key_text, latency_text, rate_text
from parti_proto import admin_pb2

__all__ = ["top"]

# Wait just over a second between queries, because members measure traffic in whole seconds.
_EVERY_S = 1.1
_WAITS_MAX = 3
_COLUMNS = ("sent/s", "delivered/s", "p50", "p99", "parked", "other errors/s")
_HANDLER_FAILED = "HANDLER_FAILED"


@click.command()
@click.option(
    "-n", "--count", type=Whole(1, 50), default=10, show_default=True, help="Rows per list."
)
@click.option("-w", "--watch", is_flag=True, help="Repeat until Ctrl-C; JSON: one per line.")
@click.option("--no-keys", is_flag=True, help="Omit the keys, which need the admin role.")
@admin_options
def top(settings: Settings, *, count: int, watch: bool, no_keys: bool) -> None:
    """Show the busiest members, partitions and keys over the last few seconds.

    Members measure only on demand, so the first reply takes a second. Above 1,000 messages a
    second at one member, latency and the two lists come from samples. A last list names the
    keys whose messages are shed under overload, or whose handler is stuck.

    Handler errors count at the member whose application failed, whichever member sent the message.
    Most others, such as timeouts, count at the sender. The members' problems follow the lists.

    JSON: {total, members: [{member_id, name, traffic, handler_errors_per_s}], partitions, keys,
    slow, problems}; a member's figures are null if it gave none.
    """
    request = admin_pb2.GetTrafficRequest(keys=not no_keys)
    with settings.admin() as admin:
        while True:
            reply = _measured(admin, request)
            del reply.total.top_partitions[count:], reply.total.top_keys[count:]
            del reply.total.slow[count:]
            if settings.as_json:
                (output.line if watch else output.document)(_document(reply))
            else:
                _show(reply, clear=watch)
            if not watch:
                return
            time.sleep(_EVERY_S)


def _measured(
    admin: AdminConnection, request: admin_pb2.GetTrafficRequest
) -> admin_pb2.GetTrafficReply:
    """Fetch the traffic, retrying a few times while a member has only just begun to measure."""
    reply: admin_pb2.GetTrafficReply = admin.call(admin.stub.GetTraffic, request)
    for _ in range(_WAITS_MAX):
        if all(each.traffic.measured_ms for each in reply.members if each.HasField("traffic")):
            break
        time.sleep(_EVERY_S)
        reply = admin.call(admin.stub.GetTraffic, request)
    return reply


def _show(reply: admin_pb2.GetTrafficReply, *, clear: bool) -> None:
    if clear:
        click.clear()
    total = reply.total
    rows = [
        (one.name, *_cells(one.traffic), rate_text(handler_errors(one))) for one in reply.members
    ]
    known = [rate for rate in map(handler_errors, reply.members) if rate is not None]
    # The senders also see the errors of a member that does not count its own.
    errors = max(sum(known), total.failed_per_s.get(_HANDLER_FAILED, 0))
    rows.append(("(all)", *_cells(total), rate_text(errors if total.measured_ms else None)))
    output.table(("member", *_COLUMNS, "handler errors/s"), rows)
    columns = ("partition", "sent/s", "owner", "most from")
    if total.top_partitions:
        output.echo()
        output.table(columns, [_entry(each) for each in total.top_partitions])
    if total.top_keys:
        output.echo()
        keys = [(key_text(each.key), *_entry(each)) for each in total.top_keys]
        output.table(("key", *columns), keys)
    if total.slow:
        output.echo()
        output.table(("slow key", "partition", "owner", "problem"), [*map(_slow, total.slow)])
    silent = ", ".join(each.name for each in reply.members if not each.traffic.measured_ms)
    if silent:
        output.note(f"The totals omit {silent} (no reply).")
    for text in (*problem_lines(reply.members), *unreported_lines(reply.members)):
        output.note(text)


def _cells(traffic: admin_pb2.Traffic) -> list[object]:
    if not traffic.measured_ms:
        return [UNKNOWN] * len(_COLUMNS)
    rates = (traffic.sent_per_s, traffic.delivered_per_s)
    latencies = (traffic.p50_us, traffic.p99_us)
    others = sum(rate for name, rate in traffic.failed_per_s.items() if name != _HANDLER_FAILED)
    return [
        *map(rate_text, rates),
        *map(latency_text, latencies),
        traffic.parked,
        rate_text(others),
    ]


def _entry(entry: admin_pb2.TopEntry) -> tuple[object, ...]:
    return entry.partition, rate_text(entry.sent_per_s), entry.owner or UNKNOWN, entry.top_sender


def _slow(target: admin_pb2.SlowTarget) -> tuple[object, ...]:
    problem = f"overloaded: at least {target.shed} shed lately"
    if target.overdue_ms:
        problem = f"handler stuck: {target.overdue_ms // 1000} s past its deadline"
    return key_text(target.key) or UNKNOWN, target.partition, target.owner or UNKNOWN, problem


def _document(reply: admin_pb2.GetTrafficReply) -> dict[str, object]:
    return {
        "total": _figures(reply.total),
        "members": [
            {
                "member_id": format_id(one.member_id),
                "name": one.name,
                "traffic": _figures(one.traffic),
                "handler_errors_per_s": handler_errors(one),
            }
            for one in reply.members
        ],
        "partitions": [_entry_json(each) for each in reply.total.top_partitions],
        "keys": [
            {"key": each.key.decode(errors="backslashreplace"), **_entry_json(each)}
            for each in reply.total.top_keys
        ],
        "slow": [
            {
                "key": each.key.decode(errors="backslashreplace") or None,
                "partition": each.partition,
                "owner": each.owner or None,
                "shed": each.shed,
                "overdue_ms": each.overdue_ms,
            }
            for each in reply.total.slow
        ],
        "problems": problem_lines(reply.members),
    }


def _figures(traffic: admin_pb2.Traffic) -> dict[str, object] | None:
    if not traffic.measured_ms:
        return None
    return {
        "measured_ms": traffic.measured_ms,
        "sent_per_s": traffic.sent_per_s,
        "delivered_per_s": traffic.delivered_per_s,
        "failed_per_s": dict(traffic.failed_per_s),
        "p50_us": traffic.p50_us or None,
        "p99_us": traffic.p99_us or None,
        "parked": traffic.parked,
    }


def _entry_json(entry: admin_pb2.TopEntry) -> dict[str, object]:
    return {
        "partition": entry.partition,
        "sent_per_s": entry.sent_per_s,
        "owner": entry.owner or None,
        "top_sender": entry.top_sender,
    }
