"""A harness whose sidecars have certificates, which each kubelet updates with a random delay.

It checks that the members of a cluster can always reach each other in both directions, given the
certificate, CAs and mode that each has loaded.
"""

import random
from dataclasses import replace
from functools import lru_cache
from itertools import pairwise, permutations
from typing import Any

from parti_operator import names
from parti_operator.admin_client import SidecarAction, SidecarError, Sidecars, SidecarsSeen
from parti_operator.kube.api import CONFIG_MAP, POD, SECRET, Object
from parti_operator.observed import SidecarTls, TlsMode
from parti_operator.pki.authority import Authority, digest_of, file_of
from parti_operator.pki.certificates import authorities_of, is_signed_by, name_of
from parti_operator.pki.cluster_secrets import CertificateSecrets
from parti_operator.pki.identities import Identities
from parti_operator.reconcile.observe import Encryption
from tests.parti_operator.memory_harness import MemoryHarness
from tests.parti_operator.memory_kube import MemoryKube
from tests.parti_operator.memory_sidecars import MemorySidecars, Process
from tests.parti_operator.rig import Rig, wall_ms

CA = "parti-operator-ca"
KUBELET_STEPS_MAX = 300  # a minute
Files = tuple[bytes, bytes, str]  # tls.crt, ca.crt, mode


class TlsHarness(MemoryHarness):
    """Delivers TLS files to the pods and records when members cannot reach each other."""

    def __init__(self, kube: MemoryKube, sidecars: MemorySidecars) -> None:
        super().__init__(kube, sidecars)
        self.files: dict[str, Files] = {}  # the loaded files, by sidecar address
        self.apart: list[str] = []  # connection failures between members
        self.modes: list[str] = []  # the sequence of modes that all members shared
        self._steps = 0
        self._due: dict[str, int] = {}
        self._chance = random.Random(7)

    def step(self) -> None:
        super().step()
        self._steps += 1
        for pod in list(self.kube.all(POD)):
            self._refresh(pod)
        self._watch()

    def _start(self, pod: Object) -> None:
        """Start a pod and load its TLS files, unless they are missing or its sidecar would exit."""
        files = self._files_of(pod)
        if sources_of(pod) and (files is None or not _signed(files[0], files[1])):
            return
        super()._start(pod)
        found = self.kube.find(POD, pod["metadata"]["namespace"], pod["metadata"]["name"])
        assert found is not None
        self._read(found)

    def _refresh(self, pod: Object) -> None:
        address = _address(pod)
        files = self._files_of(pod)
        if address not in self.sidecars.processes or files in (None, self.files.get(address)):
            self._due.pop(address, None)
            return
        due = self._steps + self._chance.randint(1, KUBELET_STEPS_MAX)
        if self._steps >= self._due.setdefault(address, due):
            del self._due[address]
            self._read(pod)

    def _read(self, pod: Object) -> None:
        """Load a pod's current TLS files; like the sidecar, ignore inconsistent ones."""
        files = self._files_of(pod)
        if files is None or not _signed(files[0], files[1]):
            return
        self.files[_address(pod)] = files
        process = self.sidecars.processes[_address(pod)]
        process.tls = SidecarTls(files[2], digest_of(files[0]), digest_of(files[1]))

    def _files_of(self, pod: Object) -> Files | None:
        namespace = pod["metadata"]["namespace"]
        if not sources_of(pod):
            return None
        secret_name, map_name = sources_of(pod)
        secret = self.kube.find(SECRET, namespace, secret_name)
        config_map = self.kube.find(CONFIG_MAP, namespace, map_name)
        if secret is None or config_map is None:
            return None
        return file_of(secret, "tls.crt"), file_of(secret, "ca.crt"), config_map["data"]["mode"]

    def _watch(self) -> None:
        running = list(self.sidecars.processes.values())
        for one in running:
            if one.tls is not None:
                others = (each for each in running if each is not one and each.group == one.group)
                one.tls = replace(one.tls, plain=any(map(_dials_plain, others)))
        for one, other in permutations(running, 2):
            if one.group == other.group and not self._reaches(one, other):
                self.apart.append(f"{one.pod} does not reach {other.pod}")
        modes = {process.tls.mode if process.tls else "" for process in running}
        if len(modes) == 1 and self.modes[-1:] != list(modes):
            self.modes += modes

    def _reaches(self, one: Process, other: Process) -> bool:
        mine, theirs = self.files.get(one.address), self.files.get(other.address)
        if mine is None or mine[2] == TlsMode.ACCEPT:
            return theirs is None or theirs[2] != TlsMode.REQUIRE
        if theirs is None or _name(theirs[0]) != _name(mine[0]):
            return False
        return _signed(theirs[0], mine[1]) and _signed(mine[0], theirs[1])

    def answers(self, address: str, identities: Identities) -> bool:
        """Return whether an operator with these identities can connect to the sidecar."""
        identity, theirs = identities.of(address), self.files.get(address)
        if identity is None:
            return theirs is None or theirs[2] != TlsMode.REQUIRE
        if theirs is None or _name(theirs[0]) != identity.cluster:
            return False
        return _signed(theirs[0], identity.trusted) and _signed(identity.certificate, theirs[1])


class _Dialled:
    """A sidecar client that reaches only the sidecars whose TLS state admits the operator."""

    def __init__(self, sidecars: Sidecars, harness: TlsHarness, identities: Identities) -> None:
        self._sidecars = sidecars
        self._answers = lambda address: harness.answers(address, identities)

    async def observe(self, addresses: Any) -> SidecarsSeen:
        reached = {pod: at for pod, at in addresses.items() if self._answers(at)}
        return await self._sidecars.observe(reached)

    async def carry_out(self, address: str, action: SidecarAction) -> None:
        if not self._answers(address):
            raise SidecarError(action.name, "UNAVAILABLE", "the certificate is refused")
        await self._sidecars.carry_out(address, action)


class TlsRig(Rig):
    """A `Rig` whose operators manage TLS."""

    new_harness = TlsHarness
    harness: TlsHarness
    identities: Identities  # of the operator that started last
    days = 0  # added to the certificate clock, since simulating days would take too many steps

    def encryption(self) -> tuple[Encryption | None, Sidecars]:
        authority = Authority(self.kube, namespace="parti", name=CA, wall_ms=self.certificates_ms)
        identities = self.identities = Identities()
        secrets = CertificateSecrets(self.kube, authority, self.certificates_ms)
        return Encryption(secrets, identities), _Dialled(self.asked, self.harness, identities)

    def certificates_ms(self) -> int:
        return wall_ms() + self.days * 86_400_000

    def secret(self, name: str, namespace: str = "shop") -> Object:
        found = self.kube.find(SECRET, namespace, name)
        assert found is not None, name
        return found

    def condition(self, kind: str = "Encrypted") -> tuple[str, str]:
        rows = {row["type"]: row for row in self.status().get("conditions", ())}
        row = rows.get(kind, {})
        return row.get("status", ""), row.get("reason", "")


def _address(pod: Object) -> str:
    return f"{pod['status'].get('podIP', '')}:{names.ADMIN_PORT}"


def sources_of(pod: Object) -> list[str]:
    """Return the names of a pod's TLS Secret and mode ConfigMap, or [] without TLS."""
    for volume in pod["spec"]["volumes"]:
        if volume["name"] == names.TLS_VOLUME:
            secret, config_map = volume["projected"]["sources"]
            return [secret["secret"]["name"], config_map["configMap"]["name"]]
    return []


def _dials_plain(process: Process) -> bool:
    return process.tls is None or process.tls.mode == TlsMode.ACCEPT


_name = lru_cache(maxsize=4096)(name_of)


@lru_cache(maxsize=4096)
def _signed(certificate: bytes, trusted: bytes) -> bool:
    """Return whether each certificate of a chain is signed by the next, and the last by a CA."""
    chain = authorities_of(certificate)
    try:
        linked = bool(chain) and all(is_signed_by(*pair) for pair in pairwise(chain))
        return linked and any(is_signed_by(chain[-1], ca) for ca in authorities_of(trusted))
    except ValueError:
        return False
