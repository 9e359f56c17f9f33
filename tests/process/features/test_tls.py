"""Certificates between real sidecars: on the way to them and back, renewed, and of another CA."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from datetime import timedelta
from hashlib import sha256
from pathlib import Path

import pytest

from parti_cli.errors import CliError
from parti_common.net.credentials import load_credentials
from parti_operator.pki.certificates import KeyPair
from parti_proto import admin_pb2
from tests.process.harness import Harness, eventually, running_cluster
from tests.process.history import Outcome, Sent
from tests.process.load import Load, settled
from tests.process.pods import Pod, bootstrap, join_flags, pods, wait_voters
from tests.process.recorder import boottime_ns
from tests.released.programs import TODAY, released
from tests.support.certificates import CLUSTER, authority, folder

pytestmark = [pytest.mark.process, pytest.mark.timeout(240)]

MEMBERS = ("m3", "m2", "m1")
MESSAGES = 60  # of each sender in each step, at least


class Journey:
    """One cluster on its way, and the longest wait of a message in each step."""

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
        """Give all members other files, and wait until they live by them."""
        self._begin(step)
        for name in MEMBERS:
            write(self._place / name)
        for name in MEMBERS:
            await eventually(lambda name=name: self._lives_by_its_files(name), f"{step} at {name}")
        await self._settled()

    async def no_plain_streams(self) -> None:
        """What the operator waits for before members take nothing but TLS."""

        async def none() -> bool:
            tls = [(await self._harness.status(name)).tls for name in MEMBERS]
            return not any(each.plain_connections for each in tls)

        await eventually(none, "no plain stream is left")

    def waits_ms(self, sent: list[Sent]) -> dict[str, float]:
        """How long a message took at most, by the step in which it was sent."""
        longest = dict.fromkeys((step for step, _ in self._begun), 0.0)
        for each in sent:
            steps = [step for step, begun_ns in self._begun if begun_ns <= each.begun_ns]
            if steps:
                took_ms = (each.ended_ns - each.begun_ns) / 1e6
                longest[steps[-1]] = max(longest[steps[-1]], took_ms)
        return longest

    def _begin(self, step: str) -> None:
        self._begun.append((step, boottime_ns()))

    async def _lives_by_its_files(self, name: str) -> bool:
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
async def test_a_released_cluster_gets_certificates_and_gives_them_up_under_load(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    first, second = authority("first"), authority("second")
    both = first.certificate + second.certificate

    def signed(ca: KeyPair, trusted: bytes = b"") -> Callable[[Path], object]:
        return lambda files: folder(files, ca, trusted=trusted)

    for name in MEMBERS:
        folder(tmp_path / name, first, mode="accept")
    async with running_cluster(tmp_path, 3, programs=released()) as harness:
        journey = Journey(harness, tmp_path)
        senders = await harness.senders_everywhere(retry=True)
        async with Load(senders):
            await journey.roll("released -> accept", tls=True)
            await journey.change("prefer", with_mode("prefer"))
            await journey.no_plain_streams()
            await journey.change("require", with_mode("require"))
            await journey.change("new certificate", signed(first))
            await journey.change("second CA trusted", signed(first, both))
            await journey.change("its certificate", signed(second, both))
            await journey.change("first CA removed", signed(second))
            await journey.change("back to prefer", with_mode("prefer"))
            await journey.change("back to accept", with_mode("accept"))
            await journey.roll("accept -> plain", tls=False)
        verdict = harness.judge()
        assert set(verdict.outcomes) == {Outcome.ACKNOWLEDGED}, f"\n{verdict}"
        waits = "\n".join(
            f"{ms:7.0f} ms {step}" for step, ms in journey.waits_ms(harness.sent).items()
        )
        with capsys.disabled():
            sys.stdout.write(f"\n{verdict}\nlongest wait of a message:\n{waits}\n")


async def ready_with(everybody: Sequence[Pod], files: Path) -> None:
    """A cluster whose members all have these files, as the pods of a PartiCluster do."""
    for pod in everybody:
        pod.shown = str(files)
        pod.start(*join_flags(everybody), "--cluster-id", "uid", "--tls-dir", str(files))
    await bootstrap(everybody[0])
    for pod in everybody:
        await pod.wait_state("ready")


async def test_a_founder_with_a_wrong_certificate_is_refused_beside_a_cluster(
    tmp_path: Path,
) -> None:
    """Its handshake fails, which is no proof that nobody is there."""
    async with pods(tmp_path, "pod-0", "pod-1") as everybody:
        first, stranger = everybody
        await ready_with([first], folder(tmp_path / "files", authority(), role=""))
        stranger.shown = str(folder(tmp_path / "wrong", authority("other"), role=""))
        stranger.start(*join_flags(everybody), "--cluster-id", "uid", "--tls-dir", stranger.shown)
        with pytest.raises(CliError, match="accepts connections but no gRPC calls"):
            await bootstrap(stranger)
        await eventually(lambda: "connection refused" in first.log.read_text(), "it is logged")


async def test_a_cluster_that_was_off_while_its_certificate_ran_out_comes_back(
    tmp_path: Path,
) -> None:
    """It waits for new files, which the operator brings; no person is needed."""
    ca = authority()
    async with pods(tmp_path, "pod-0", "pod-1", "pod-2") as everybody:
        await ready_with(everybody, files := folder(tmp_path / "files", ca, role=""))
        await wait_voters(everybody[0], 3)
        for pod in everybody:
            pod.kill()
        folder(files, ca, role="", days=1, made_ago=timedelta(days=3))
        for pod in everybody:
            pod.start(*join_flags(everybody), "--cluster-id", "uid", "--tls-dir", str(files))
        for pod in everybody:
            await pod.wait(
                lambda pod=pod: "has expired" in pod.log.read_text(),
                lambda: "is silent",
            )
            assert pod.probe("/healthz") == (200, []), "restarting it would not help"
            assert pod.probe("/readyz")[0] == 503
        folder(files, ca, role="")
        for pod in everybody:
            await pod.wait_state("ready")


async def test_the_leaders_log_names_who_asked_another_member(tmp_path: Path) -> None:
    ca = authority()
    async with pods(tmp_path, "pod-0", "pod-1") as everybody:
        await ready_with(everybody, folder(tmp_path / "files", ca, role=""))
        persons = str(folder(tmp_path / "person", ca, role="admin"))
        request = admin_pb2.MoveRequest(partition=1)
        for pod in everybody:
            pod.shown = persons
            await asyncio.to_thread(pod.call, "Move", request)
            with pytest.raises(
                CliError, match=r"not allowed: parti:///admin is admin; Admin\.SetPolicy"
            ):
                await asyncio.to_thread(pod.call, "SetPolicy", admin_pb2.SetPolicyRequest())
        calls = [
            [line for line in pod.log.read_text().splitlines() if "rpc=Admin.Move" in line]
            for pod in everybody
        ]
        assert sorted(map(len, calls)) == [1, 2], "one line at each member that it comes through"
        assert all('caller="parti:///admin (admin)"' in line for lines in calls for line in lines)


@pytest.mark.usefixtures("connections_end")
async def test_no_lease_is_lost_while_200_members_dial_at_once(tmp_path: Path) -> None:
    """Each has three connections, and their handshakes run on the loop that renews all leases."""
    async with pods(tmp_path, "pod-0", "pod-1", "pod-2") as everybody:
        await ready_with(everybody, files := folder(tmp_path / "files", authority(), role=""))
        await wait_voters(everybody[0], 3)
        for pod in everybody:
            await pod.wait(lambda pod=pod: pod.status().session > 0, lambda: "has no session")
        sessions = [pod.status().session for pod in everybody]
        context = load_credentials(files).client
        host, _, port = everybody[0].peer.rpartition(":")

        async def dial() -> None:
            while True:
                with suppress(ConnectionError):  # whoever waited too long is sent away
                    _, writer = await asyncio.open_connection(
                        host, int(port), ssl=context, server_hostname=CLUSTER
                    )
                    return writer.transport.abort()

        async with asyncio.timeout(90):
            await asyncio.gather(*(dial() for _ in range(200 * 3)))
        after = [pod.status() for pod in everybody]
        assert [status.session for status in after] == sessions
        assert all(status.lease_remaining_ms > 0 for status in after)
