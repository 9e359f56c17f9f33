"""TLS between real sidecars: enabling, disabling, renewal and CA rotation."""

import asyncio
import sys
from collections.abc import Callable
from contextlib import suppress
from datetime import timedelta
from hashlib import sha256
from pathlib import Path

import pytest

from parti_cli.errors import CliError
from parti_common.net.credentials import load_credentials
from parti_operator.pki.certificates import KeyPair
from parti_proto import admin_pb2
from tests.process.features.tls_helpers import ready_with
from tests.process.harness import Harness, running_cluster
from tests.process.history import Outcome, Sent
from tests.process.load import Load, settled
from tests.process.pods import bootstrap, join_flags, pods, wait_voters
from tests.process.recorder import boottime_ns
from tests.released.programs import TODAY, released
from tests.support.certificates import CLUSTER, authority, folder
from tests.support.waiting import eventually

pytestmark = [pytest.mark.process, pytest.mark.timeout(240)]

MEMBERS = ("m3", "m2", "m1")
MESSAGES = 60  # minimum per sender and step


class TlsRollout:
    """Takes a cluster through TLS changes, and records when each step began."""

    def __init__(self, harness: Harness, place: Path) -> None:
        self._harness = harness
        self._place = place
        self._begun: list[tuple[str, int]] = []

    async def roll(self, step: str, *, tls: bool) -> None:
        """Restart all members, one after the other, with certificates or without."""
        self._begin(step)
        for name in MEMBERS:
            with self._harness.cluster._changing() as state:
                arguments = ["--tls-dir", str(self._place / name)] if tls else []
                state.members[name].arguments = arguments
            await self._harness.restart(name, TODAY)
            await self._harness.wait_settled()
        await self._settled()

    async def change(self, step: str, write: Callable[[Path], object]) -> None:
        """Change the TLS files of all members, and wait until they use them."""
        self._begin(step)
        for name in MEMBERS:
            write(self._place / name)
        for name in MEMBERS:
            await eventually(lambda name=name: self._uses_current_files(name), f"{step} at {name}")
        await self._settled()

    async def no_plain_streams(self) -> None:
        """Wait until no plaintext connection is left, as the operator does before `require`."""

        async def none() -> bool:
            tls = [(await self._harness.status(name)).tls for name in MEMBERS]
            return not any(each.plain_connections for each in tls)

        await eventually(none, "no plain stream is left")

    def waits_ms(self, sent: list[Sent]) -> dict[str, float]:
        """Return the longest message latency for each step, by the step in which it was sent."""
        longest = dict.fromkeys((step for step, _ in self._begun), 0.0)
        for each in sent:
            steps = [step for step, begun_ns in self._begun if begun_ns <= each.begun_ns]
            if steps:
                took_ms = (each.ended_ns - each.begun_ns) / 1e6
                longest[steps[-1]] = max(longest[steps[-1]], took_ms)
        return longest

    def _begin(self, step: str) -> None:
        self._begun.append((step, boottime_ns()))

    async def _uses_current_files(self, name: str) -> bool:
        tls, files = (await self._harness.status(name)).tls, self._place / name
        sums = (tls.certificate_sha256, tls.trusted_sha256)
        there = tuple(sha256((files / each).read_bytes()).hexdigest() for each in FILES)
        mode = (files / "mode").read_text()
        return (tls.mode, sums, tls.outdated_streams) == (mode, there, 0)

    async def _settled(self) -> None:
        await asyncio.gather(*(settled(sender, MESSAGES) for sender in self._harness.senders))


FILES = ("tls.crt", "ca.crt")


def with_mode(mode: str) -> Callable[[Path], object]:
    return lambda files: (files / "mode").write_text(mode)


@pytest.mark.external
async def test_a_released_cluster_enables_and_disables_tls_under_load(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    first, second = authority("first"), authority("second")
    both = first.certificate + second.certificate

    def signed(ca: KeyPair, trusted: bytes = b"") -> Callable[[Path], object]:
        return lambda files: folder(files, ca, trusted=trusted)

    for name in MEMBERS:
        folder(tmp_path / name, first, mode="accept")
    async with running_cluster(tmp_path, 3, programs=released()) as harness:
        rollout = TlsRollout(harness, tmp_path)
        senders = await harness.senders_everywhere(retry=True)
        async with Load(senders):
            await rollout.roll("released -> accept", tls=True)
            await rollout.change("prefer", with_mode("prefer"))
            await rollout.no_plain_streams()
            await rollout.change("require", with_mode("require"))
            await rollout.change("new certificate", signed(first))
            await rollout.change("second CA trusted", signed(first, both))
            await rollout.change("its certificate", signed(second, both))
            await rollout.change("first CA removed", signed(second))
            await rollout.change("back to prefer", with_mode("prefer"))
            await rollout.change("back to accept", with_mode("accept"))
            await rollout.roll("accept -> plain", tls=False)
        verdict = harness.judge()
        assert set(verdict.outcomes) == {Outcome.ACKNOWLEDGED}, f"\n{verdict}"
        waits = "\n".join(
            f"{ms:7.0f} ms {step}" for step, ms in rollout.waits_ms(harness.sent).items()
        )
        with capsys.disabled():
            sys.stdout.write(f"\n{verdict}\nlongest wait of a message:\n{waits}\n")


async def test_a_founder_with_a_wrong_certificate_is_refused_beside_a_cluster(
    tmp_path: Path,
) -> None:
    """Its handshake fails, which does not prove that no cluster exists."""
    async with pods(tmp_path, "pod-0", "pod-1") as all_pods:
        first, outsider = all_pods
        await ready_with([first], folder(tmp_path / "files", authority(), role=""))
        outsider.shown = str(folder(tmp_path / "wrong", authority("other"), role=""))
        outsider.start(*join_flags(all_pods), "--cluster-id", "uid", "--tls-dir", outsider.shown)
        with pytest.raises(CliError, match="accepts connections but no gRPC calls"):
            await bootstrap(outsider)
        await eventually(lambda: "connection refused" in first.log.read_text(), "it is logged")


async def test_a_cluster_whose_certificate_expired_while_it_was_off_recovers(
    tmp_path: Path,
) -> None:
    """It waits for new files, which the operator provides without the user's help."""
    ca = authority()
    async with pods(tmp_path, "pod-0", "pod-1", "pod-2") as all_pods:
        await ready_with(all_pods, files := folder(tmp_path / "files", ca, role=""))
        await wait_voters(all_pods[0], 3)
        for pod in all_pods:
            pod.kill()
        folder(files, ca, role="", days=1, made_ago=timedelta(days=3))
        for pod in all_pods:
            pod.start(*join_flags(all_pods), "--cluster-id", "uid", "--tls-dir", str(files))
        for pod in all_pods:
            await pod.wait(
                lambda pod=pod: "has expired" in pod.log.read_text(),
                lambda: "is silent",
            )
            assert pod.probe("/healthz") == (200, []), "restarting it would not help"
            assert pod.probe("/readyz")[0] == 503
        folder(files, ca, role="")
        for pod in all_pods:
            await pod.wait_state("ready")


async def test_the_leaders_log_names_the_caller_of_a_forwarded_request(tmp_path: Path) -> None:
    ca = authority()
    async with pods(tmp_path, "pod-0", "pod-1") as all_pods:
        await ready_with(all_pods, folder(tmp_path / "files", ca, role=""))
        admin_files = str(folder(tmp_path / "person", ca, role="admin"))
        request = admin_pb2.MoveRequest(partition=1)
        for pod in all_pods:
            pod.shown = admin_files
            await asyncio.to_thread(pod.call, "Move", request)
            with pytest.raises(CliError, match=r"parti:///admin has role admin; Admin\.SetPolicy"):
                await asyncio.to_thread(pod.call, "SetPolicy", admin_pb2.SetPolicyRequest())
        calls = [
            [line for line in pod.log.read_text().splitlines() if "rpc=Admin.Move" in line]
            for pod in all_pods
        ]
        assert sorted(map(len, calls)) == [1, 2], "one line at each member that it comes through"
        assert all('caller="parti:///admin (admin)"' in line for lines in calls for line in lines)


@pytest.mark.usefixtures("connections_end")
async def test_no_lease_is_lost_while_200_members_dial_at_once(tmp_path: Path) -> None:
    """Each has three connections, and their handshakes run on the loop that renews all leases."""
    async with pods(tmp_path, "pod-0", "pod-1", "pod-2") as all_pods:
        await ready_with(all_pods, files := folder(tmp_path / "files", authority(), role=""))
        await wait_voters(all_pods[0], 3)
        for pod in all_pods:
            await pod.wait(lambda pod=pod: pod.status().session > 0, lambda: "has no session")
        sessions = [pod.status().session for pod in all_pods]
        context = load_credentials(files).client
        host, _, port = all_pods[0].peer.rpartition(":")

        async def dial() -> None:
            while True:
                with suppress(ConnectionError):  # a connection that waits too long is dropped
                    _, writer = await asyncio.open_connection(
                        host, int(port), ssl=context, server_hostname=CLUSTER
                    )
                    return writer.transport.abort()

        async with asyncio.timeout(90):
            await asyncio.gather(*(dial() for _ in range(200 * 3)))
        after = [pod.status() for pod in all_pods]
        assert [status.session for status in after] == sessions
        assert all(status.lease_remaining_ms > 0 for status in after)
