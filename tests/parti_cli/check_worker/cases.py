"""The scripted worker's mistakes and habits, and how tests run `parti check-worker`."""

import json
import subprocess
import sys
from pathlib import Path

from parti_cli.dev.launching import import_path_environment

CHECK_WORKER = (sys.executable, "-m", "parti_cli.main", "check-worker")
SCRIPTED = (sys.executable, str(Path(__file__).with_name("scripted_worker.py")))
MESSAGES = ("--slow-message", "slow", "--stream-message", "stream")
# These checks cannot judge a worker that reacts slowly.
SKIPPED_WHEN_BUSY = frozenset({"lease-queue", "deadline", "slow-handler"})

# For each mistake: the check that it fails, and a part of the problem that the report names.
MISTAKES = {
    "omits-the-version": ("hello", "`protocol_version` is 0"),
    "awaits-the-response-first": ("hello", "for `hello`"),
    "forgets-started": ("start", "for `started` of epoch 1"),
    "answers-other-ids": ("results", "the id 1001"),
    "answers-twice": ("results", "two results"),
    "writes-uneven-arrays": ("results", "2 payloads for 1 ids"),
    "ignores-the-lease": ("lease", "the worker ran it"),
    "counts-the-lease-from-arrival": ("lease", "the worker ran it"),
    "refuses-without-a-lease": ("lease", "instead of holding it"),
    "sleeps-through-renewals": ("lease", "held until the lease was renewed"),
    "checks-the-lease-on-arrival": ("lease-queue", "waited behind another"),
    "ignores-timeouts": ("deadline", "longer than its timeout"),
    "runs-held-messages-after-cancel": ("cancel", "came with `cancel`"),
    "forgets-released-after-cancel": ("cancel", "`released` of the cancelled"),
    "forgets-released-after-revoke": ("revoke", "for `released`"),
    "drops-its-queue-at-revoke": ("revoke", "before a result"),
    "gives-back-wrongly": ("revoke", "NOT_OWNER"),
    "drains-its-queue-without-a-lease": ("revoke-expired", "although the lease had expired"),
    "has-a-short-queue": ("credits", "OVERLOADED"),
    "exits-with-its-stream": ("reconnect", "exited with code 0"),
    "answers-on-the-next-stream": ("reconnect", "an earlier stream"),
    "connects-only-once": ("restart", "exited with code 0"),
    "notices-only-errors": ("clean-end", "for the call `Worker.Attach`"),
    "crashes-on-a-bad-message": ("errors", "ended its stream"),
    "forgets-failed-messages": ("errors", "for the result"),
    "leaves-executed-unset": ("errors", "`executed` NO and HANDLER_FAILED"),
    "gives-failed-messages-back": ("errors", "NO and STALE_EPOCH"),
    "counts-errors-by-id": ("errors", "in a frame of 1 results"),
    "cuts-texts-inside-a-character": ("errors", "not UTF-8"),
    "accepts-only-small-frames": ("large-frame", "2 MiB"),
    "misses-revoke-while-loading": ("revoke-loading", "for `released`"),
    "releases-early-after-revoke": ("revoke-running", "before a result"),
    "blocks-in-handlers": ("slow-handler", "waited for a handler"),
    "releases-early-after-cancel": ("cancel-running", "before a handler"),
    "cancels-by-partition": ("reassign", "but the worker released"),
    "loads-beside-its-last-epoch": ("reassign-running", "before a handler"),
    "loads-beside-a-fenced-handler": ("reassign-running", "before a handler"),
    "keeps-the-first-count": ("split", "for `started`"),
    "fences-its-parent-out": ("split-fence", "HANDLER_FAILED"),
    "loads-beside-the-parent": ("split-running", "before a handler"),
    "forgets-cancelled-streams": ("stream-cancel", "was cancelled"),
    "ignores-the-window": ("stream-window", "while its window was"),
    "never-widens-the-window": ("stream-window", "open again"),
    "forgets-prepared": ("prepare", "for `prepared`"),
    "cuts-its-memory-short": ("memory", "2 of 4 bytes"),
    "reports-health-once": ("health", "at each interval"),
    "gives-back-a-running-message": ("given-back", "b'2' and b'4'"),
    "keeps-its-cache-after-revoke": ("stale-cache", "`revoke`, another process had replied b'2'"),
    "keeps-its-cache-after-cancel": ("stale-cache", "after `cancel`"),
    "keeps-its-cache-after-lost": ("stale-cache", "after the end of the stream"),
    "unloads-early-after-revoke": ("stale-cache", "`revoke` during the slow message"),
    "unloads-early-after-cancel": ("stale-cache", "`cancel` during the slow message"),
    "dies-at-sigterm": ("sigterm", "before `closing`"),
    "drops-the-stream-at-sigterm": ("sigterm", "before `released`"),
    "returns-after-sigterm": ("sigterm", "attached again"),
    "needs-its-sidecar-first": ("late-sidecar", "exited with code 0"),
    "returns-after-conflict": ("replacement", "attached again"),
}
# What the protocol allows, in combinations that can go together.
HABITS = (
    ("sluggish", "has-its-own-clock", "rolls-back-at-revoke"),
    ("runs-all-at-once", "is-silent-after-cancel", "saves-only-at-revoke"),
    ("is-minimal", "has-one-credit", "abandons-its-first-stream"),
    ("finishes-its-queue-after-revoke", "fails-first-loads", "releases-only-under-a-lease"),
)


def check_worker(*arguments, command=CHECK_WORKER, **variables):
    return subprocess.run(
        [*command, *map(str, arguments)],
        env=import_path_environment() | variables,
        capture_output=True,
        text=True,
        check=False,
        timeout=280,
    )


def report_of(*arguments, **variables):
    """Return the report's checks by name, after comparing its counts with the exit code."""
    done = check_worker("-o", "json", *arguments, **variables)
    assert done.stdout, done.stderr
    report = json.loads(done.stdout)
    assert done.returncode == (1 if report["failed"] else 0), done.stderr
    assert report["passed"] + report["failed"] + report["skipped"] == len(report["checks"])
    return {check["name"]: check for check in report["checks"]}


def with_status(report, status):
    return {name: check for name, check in report.items() if check["status"] == status}
