"""The outcomes of the checks as text and as JSON."""

from collections import Counter
from collections.abc import Sequence
from dataclasses import asdict

from parti_cli.check_worker.checks.table import CHECKS, MANUAL
from parti_cli.check_worker.runner import Outcome

__all__ = ["document", "failure_lines", "status_line", "summary"]

_NAME_WIDTH = max(len(check.name) for check in CHECKS)


def status_line(outcome: Outcome) -> str:
    """Return the line that is printed when a check ends."""
    status = "FAILED" if outcome.failure else outcome.status
    return f"{status:<7}  {outcome.check.name:<{_NAME_WIDTH}}  {outcome.note or outcome.check.rule}"


def failure_lines(outcome: Outcome) -> list[str]:
    """Return the explanation of a failure, or nothing for another outcome."""
    check, failure = outcome.check, outcome.failure
    if failure is None:
        return []
    lines = [
        "",
        f"{check.name}: {failure.problem}",
        f"  Harm: {failure.harm}",
        f"  Rule: {check.rule} See {MANUAL}#{check.section}",
    ]
    if failure.is_timeout:
        lines.append("  If the worker is only slow, raise --timeout.")
    lines.append("  Last frames:")
    lines += [f"    {line.at_s:6.2f} s  {line.side:<7}  {line.text}" for line in failure.frames]
    lines.append(
        "  The worker's last output:" if failure.output else "  The worker printed nothing."
    )
    return lines + [f"    {line}" for line in failure.output]


def summary(outcomes: Sequence[Outcome]) -> str:
    return ", ".join(f"{count} {status}" for status, count in _counts(outcomes).items())


def document(outcomes: Sequence[Outcome]) -> dict[str, object]:
    """Return the report for `-o json`."""
    return {**_counts(outcomes), "checks": [_entry(outcome) for outcome in outcomes]}


def _counts(outcomes: Sequence[Outcome]) -> dict[str, int]:
    counts = Counter[str](outcome.status for outcome in outcomes)
    return {status: counts[status] for status in ("passed", "failed", "skipped")}


def _entry(outcome: Outcome) -> dict[str, object]:
    check, failure = outcome.check, outcome.failure
    entry: dict[str, object] = {
        "name": check.name,
        "status": outcome.status,
        "rule": check.rule,
        "section": f"{MANUAL}#{check.section}",
        "note": outcome.note,
    }
    if failure is not None:
        entry |= {"problem": failure.problem, "harm": failure.harm, "output": failure.output}
        entry["frames"] = [asdict(line) for line in failure.frames]
    return entry
