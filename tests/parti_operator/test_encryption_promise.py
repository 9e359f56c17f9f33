"""No member accepts plaintext unless `tls.enabled` is, or just was, false.

Each seed changes the images, Secrets, rights and `tls` fields of a new or running cluster, and
restarts its operator. In the end it repairs everything, and the cluster must be encrypted.
"""

import asyncio
import random
from datetime import UTC, datetime

import pytest

from parti_operator.children import tls_secret_of
from parti_operator.kube.api import CONFIG_MAP, PARTI_CLUSTER, SECRET, STATEFUL_SET, KubeError
from parti_operator.pki.certificates import issue, make_authority
from tests.parti_operator.defaults import NEW_IMAGE, PINNED_IMAGE, SIDECAR_IMAGE
from tests.parti_operator.encryption_helpers import MODE, secret, settled
from tests.parti_operator.rig import WALL_MS
from tests.parti_operator.tls_harness import TlsHarness, TlsRig
from tests.support.seeds import chosen_seeds

NOW = datetime.fromtimestamp(WALL_MS / 1000, UTC)
ONE, OTHER = make_authority("one CA", NOW), make_authority("other CA", NOW)


def files(ca, dns="orders.example.com"):
    made = issue(ca, NOW, dns=[dns])
    return {"tls.crt": made.certificate, "tls.key": made.key, "ca.crt": ca.certificate}


SECRETS = {
    "first": files(ONE),
    "renewed": files(ONE),
    "renamed": files(ONE, "other.example.com"),
    "foreign": files(OTHER),
}
# The operator's reaction to a spec, and a kubelet's next look at a volume, take less than this.
REACTION_STEPS = 25


class Watched(TlsHarness):
    """Records each member that accepts plaintext without an excuse.

    `tls.enabled: false` is one from when it is set until all members next require TLS.
    """

    def __init__(self, kube, sidecars):
        super().__init__(kube, sidecars)
        self.is_disabled = False
        self.excused_for = 0
        self.exposed = []

    def step(self):
        super().step()
        running = self.sidecars.processes.values()
        plain = [each.pod for each in running if each.tls is None or each.tls.mode != "require"]
        if self.is_disabled or (self.excused_for and (plain or not self._starts_encrypted())):
            self.excused_for = REACTION_STEPS
        elif self.excused_for:
            self.excused_for -= 1
        elif plain and not self.exposed:
            self.exposed = [f"{pod} at step {self._steps}" for pod in plain]

    def _starts_encrypted(self):
        pods, mode = (
            self.kube.find(kind, "shop", name)
            for kind, name in ((STATEFUL_SET, "orders"), (CONFIG_MAP, MODE))
        )
        return bool(pods and tls_secret_of(pods) and mode and mode["data"]["mode"] == "require")


class Trial(TlsRig):
    new_harness = Watched

    def __init__(self, seed):
        super().__init__(seed)
        self.random = random.Random(seed)
        self.story = []
        self.forbidden = ()  # the namespaces in which the operator may not use Secrets
        self.kube.rules.append(self._check_rights)
        self.restore_secrets()

    def _check_rights(self, call):
        if call.kind == SECRET and call.namespace in self.forbidden:
            raise KubeError(403, "Forbidden", "no rights")

    def restore_secrets(self):
        for name, data in SECRETS.items():
            self.remove(SECRET, name)
            self.kube.put(secret(name, data))

    def remove(self, kind, name):
        if self.kube.find(kind, "shop", name):
            self.kube.remove(kind, "shop", name)

    def any_tls(self):
        enabled = self.random.choice([None, None, None, True, True, False])
        name = self.random.choice([None, None, "absent", *SECRETS])
        self.harness.is_disabled = enabled is False
        return {"enabled": enabled, "secretName": name}

    def any_sidecar(self):
        return {"image": self.random.choice([None, PINNED_IMAGE, "example/parti-sidecar:latest"])}

    def any_rights(self):
        self.forbidden = self.random.choice([(), (), ("shop",), ("parti",), ("shop", "parti")])
        return self.forbidden

    def set(self, **spec):
        self.kube.edit(PARTI_CLUSTER, "shop", "orders", {"spec": spec})
        return spec

    def spoil_secret(self):
        name = self.random.choice([*SECRETS, "orders-parti-tls", "orders-admin"])
        is_emptied = self.kube.find(SECRET, "shop", name) and self.random.random() < 0.5
        if is_emptied:
            self.kube.edit(SECRET, "shop", name, {"data": {"tls.crt": ""}})
        else:
            self.remove(SECRET, name)
        return name, "emptied" if is_emptied else "deleted"

    def lose_object(self):
        kind, name = self.random.choice([(CONFIG_MAP, MODE), (STATEFUL_SET, "orders")])
        self.remove(kind, name)
        return kind.name

    async def restart_operator(self):
        await self.run.end()
        image = self.random.choice([SIDECAR_IMAGE, NEW_IMAGE])
        self.run = await self.operator(image=image)
        return image

    async def act(self):
        changes = {
            "tls": lambda: self.set(tls=self.any_tls()),
            "sidecar": lambda: self.set(sidecar=self.any_sidecar()),
            "rights": self.any_rights,
            "Secret": self.spoil_secret,
            "Secrets restored": self.restore_secrets,
            "lost": self.lose_object,
        }
        name = self.random.choice([*changes, "tls", "tls", "operator"])
        self.story.append(
            (name, changes[name]() if name in changes else await self.restart_operator())
        )

    async def script(self):
        given = lambda section: {key: value for key, value in section.items() if value is not None}  # noqa: E731
        spec = {"tls": given(self.any_tls()), "sidecar": given(self.any_sidecar())}
        self.story.append((spec, self.any_rights() if self.random.random() < 0.4 else ()))
        self.run = await self.operator()
        self.create(**spec)
        for _ in range(self.random.randint(2, 5)):
            self.story.append(seconds := self.random.choice([0.3, 3, 10, 25, 70]))
            await asyncio.sleep(seconds)
            await self.act()
        await asyncio.sleep(70)
        assert not self.harness.exposed, self.story
        await self.repair()
        assert not self.harness.exposed, self.story

    async def repair(self):
        """Grant the rights, restore the Secrets, and ask for TLS with the Secret in use."""
        self.forbidden, self.harness.is_disabled = (), False
        self.restore_secrets()
        self.kube.put(secret("absent", files(OTHER)))
        pods = self.kube.find(STATEFUL_SET, "shop", "orders")
        name = tls_secret_of(pods) if pods else ""
        self.set(
            tls={"enabled": None, "secretName": name if name in (*SECRETS, "absent") else None}
        )
        await settled(self, 900)


@pytest.mark.slow
@pytest.mark.seeded
@pytest.mark.parametrize("seed", chosen_seeds(12, new=200))
def test_only_the_spec_admits_plaintext(seed):
    trial = Trial(seed)
    try:
        trial.play(trial.script)
    except AssertionError as error:
        error.add_note(f"replay with PARTI_SEED={seed}: {trial.story}")
        raise
