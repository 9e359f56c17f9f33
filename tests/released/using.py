"""Uses a cluster through the SDK, the CLI and the operator's client of the running interpreter.

`python -m tests.released.using APP ADMIN` exits with 0 if everything works. Without arguments, it
prints the settings that this operator gives to the sidecars of some PartiClusters.
"""

import asyncio
import json
import shlex
import sys
from dataclasses import replace

from click.testing import CliRunner

import parti
from parti_operator.actions import DescribeMember, SetIntent, SetPolicy, TransferLeader
from parti_operator.children import config_map
from parti_operator.injection.patch import Target, sender_patch
from parti_operator.observed import ClusterView, Intent
from tests.parti_operator import samples
from tests.parti_operator.defaults import cluster_spec
from tests.parti_operator.pod_environment import environment
from tests.released.finding import found
from tests.surface.commands import group

GrpcSidecars = found("parti_operator", "GrpcSidecars")
SidecarError = found("parti_operator", "SidecarError")

COMMANDS = (
    "stats",
    "members",
    "partitions",
    "explain 0",
    "plan",
    "ping 0",
    "send --partition 1 'hello echo'",
    "locate --key alice",
    "drain m2 --wait-timeout 20",
    "uncordon m2",
    "move 0 m2",
    "move 0 auto",
    "policy set moves_in_flight_max=5",
    "policy get",
    "member set m2 --capacity 50",
    "kv put fruit apple",
    "kv get fruit",
    "kv list",
    "kv delete fruit",
    "lock work -- true",
)
LINES = ("ping", "send")  # these commands print one JSON document per line


async def as_application(address: str) -> None:
    """Send messages, watch the table and use the store."""
    payloads = [f"m{number} echo" for number in range(50)]
    async with parti.Client(address) as client:
        await client.ready()
        replies = await client.send_many(parti.Outgoing(each, key=each) for each in payloads)
        assert [text_of(reply) for reply in replies] == payloads
        assert (await client.locate(partition=0)).phase is parti.Phase.OWNED
        (refused,) = await client.send_many([parti.Outgoing(partition=60_000)])
        assert isinstance(refused, parti.NotExecuted)
        assert refused.reason is parti.Reason.BAD_PARTITION
        await as_user_of_the_store(client)


def text_of(reply: parti.Reply | parti.PartiError) -> str:
    """Return a reply's payload as text, or raise the error."""
    if isinstance(reply, parti.PartiError):
        raise reply
    return reply.payload.decode()


async def as_user_of_the_store(client: parti.Client) -> None:
    """Make each kind of change in the store, and check that a watch reports it."""
    watch = client.kv.watch("colour")
    changes = asyncio.ensure_future(anext(watch))
    first = await client.kv.put("colour", "blue")
    assert (await client.kv.cas("colour", "red", expect=first)).ok
    done = await client.kv.txn(
        compare=[parti.kv.Compare("colour", value="red")], then=[parti.kv.Delete("colour")]
    )
    assert done.succeeded
    assert await client.kv.get("colour") is None
    async with client.lock("work") as lock:
        assert lock.token
    changes.cancel()


def as_cli_user(app: str, admin: str) -> None:
    """Run CLI commands, and check that each succeeds and prints JSON."""
    for words in map(shlex.split, COMMANDS):
        asked = [] if words[0] == "lock" else ["-o", "json"]
        places = {"PARTI_ADDRESS": app, "PARTI_ADMIN": admin}
        done = CliRunner().invoke(group("parti_cli.main"), [*words, *asked], env=places)
        assert done.exit_code == 0, f"{words}: {done.output} {done.exception!r}"
        for document in [done.stdout] if words[0] not in LINES else done.stdout.splitlines():
            assert not asked or json.loads(document) is not None


async def as_operator(admin: str) -> None:
    """Check that the operator reads back what it set, so that it does not repeat the change."""
    sidecars = GrpcSidecars(lambda *_failure: None)

    async def view() -> ClusterView:
        seen = await sidecars.observe({"m1": admin})
        assert seen.view is not None, "m1 leads"
        return seen.view

    before = await view()
    other = next(member for member in before.members if not member.leader)
    policy = replace(before.policy, moves_in_flight_max=7)
    for action in (
        SetPolicy(policy),
        DescribeMember(other.member_id, "attic", 30),
        SetIntent(other.member_id, Intent.CORDON),
    ):
        await sidecars.carry_out(admin, action)
    after = await view()
    seen = next(member for member in after.members if member.member_id == other.member_id)
    assert after.policy == policy
    assert (seen.zone, seen.capacity, seen.intent) == ("attic", 30, Intent.CORDON)
    await sidecars.carry_out(admin, SetIntent(other.member_id, Intent.NONE))
    try:
        await sidecars.carry_out(admin, TransferLeader(other.member_id))
    except SidecarError as error:
        assert error.reason == "CONFLICT", "of two members one votes"  # noqa: PT017
    else:
        raise AssertionError("a learner leads")


def settings() -> list[tuple[str, dict[str, str]]]:
    """Return the settings file and variables of members' sidecars, and of a sender's."""
    plain = cluster_spec(tls={"enabled": False})
    members = [
        (text, environment(each, "orders-1"))
        for each in (samples.minimal(), samples.full(), samples.ephemeral(), plain)
        for text in config_map(each)["data"].values()
    ]
    pod = {"metadata": {"annotations": {}}, "spec": {"containers": [{"name": "web"}]}}
    patch = sender_patch(pod, Target(cluster=plain, image="image", tls_secret="", ipv6=False))
    [sender] = next(each["value"] for each in patch if each["path"] == "/spec/initContainers")
    variables = {row["name"]: row.get("value", "a") for row in sender["env"]}
    return [*members, ("", variables | {"PARTI_ADVERTISE_ADDRESS": "a.example:5101"})]


if __name__ == "__main__":
    if sys.argv[1:]:
        asyncio.run(as_application(sys.argv[1]))
        as_cli_user(*sys.argv[1:])
        asyncio.run(as_operator(sys.argv[2]))
    else:
        sys.stdout.write(json.dumps(settings()))
