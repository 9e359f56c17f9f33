"""Edits, safe releases, rollbacks and hotfixes in any order, with calls between them.

Every release must start. A turn may wait only if it replaces an object in which a field that its
code lacks is set, and then its method runs once. No value that was set is ever lost.
"""

import copy
import itertools

import pytest

from parti.entities._model.answers import ANSWERS
from parti.entities._model.proxy import Proxy
from parti.entities.testing import Sandbox
from tests.parti.entities.correct.applications import CONSTANTS, first_application, line_of

RETRIES = 3


class WaitsError(Exception):
    """The worker has answered "busy" to every retry of a message, which is the argument."""


class _Retrying:
    """Retries a call as a client does, but without its pauses."""

    def __init__(self, client):
        self._client = client

    async def send(self, **message):
        for _ in range(RETRIES):
            reply = await self._client.send(**message)
            if not ANSWERS.unpack(reply.payload).busy:
                return reply
        raise WaitsError(ANSWERS.unpack(reply.payload))


class History:
    """One entity, and the model of it: the values of its fields and of its lines, by path."""

    def __init__(self, random, folder, story):
        self.random, self.folder, self.story = random, folder, story
        self.served = first_application(random)
        self.releases, self.module = [self.served], self.served.imported(folder)
        self.everything = copy.deepcopy(self.served)  # has the fields of all releases
        self.own, self.lines, self.ever_set = {}, [], set()
        self.names = (f"added{number}" for number in itertools.count())
        self.sandbox = Sandbox(self.module.Account, partitions=1)
        story.append("\n".join(self.served.sources()))

    async def run(self):
        changes = [self.add_field, self.correct_typo, self.roll_back, self.revert, self.refactor]
        async with self.sandbox:
            for _ in range(self.random.randint(3, 6)):
                for _ in range(self.random.randint(0, 4)):
                    await self.random.choice([self.add, self.keep_last, self.assign])()
                await self.random.choice(changes)()
                await self.compare()
            await self.deploy(self.everything, "release with every field")
            await self.compare()
            await self.rename_what_is_saved()

    # --- releases

    async def deploy(self, release, what):
        self.story.append(f"{what}: { ({x: [*y] for x, y in release.fields.items()}) }")
        self.served, self.module = release, release.imported(self.folder)
        await self.sandbox.restart(self.module.Account)
        self.releases.append(release)

    def with_new_field(self, cls, kind):
        release, name = copy.deepcopy(self.served), next(self.names)
        release.fields[cls][name] = self.everything.fields[cls][name] = kind
        self.story.append(f"{cls}.{name}: {kind.hint} = {kind.values[0]}")
        return release

    async def add_field(self):
        """Release another field. After a rollback, that is a hotfix."""
        cls = self.random.choice([*self.served.fields])
        kind = self.random.choice(self.served.types_for(cls, computed=False))
        await self.deploy(self.with_new_field(cls, kind), "add")

    async def correct_typo(self):
        """Rename a field that no call has set."""
        unused = [
            (cls, name)
            for cls, fields in self.served.fields.items()
            for name, kind in fields.items()
            if name not in self.ever_set and not kind.is_computed
        ]
        if unused:
            cls, name = self.random.choice(unused)
            release = self.with_new_field(cls, self.served.fields[cls][name])
            del release.fields[cls][name]
            await self.deploy(release, f"correct {name}")
            # Once the corrected name is set, a return to the typo would rename a saved field.
            self.releases = [x for x in self.releases if name not in x.fields[cls]]

    async def roll_back(self):
        await self.deploy(self.random.choice(self.releases), "roll back")

    async def revert(self):
        """Release a field of a record, perhaps set it, roll back, and drop its object."""
        before, cls = self.served, self.random.choice(["Line", "Detail"])
        kind = self.random.choice(before.types_for(cls, computed=False))
        await self.deploy(self.with_new_field(cls, kind), "add")
        await self.add()
        await self.add()
        await self.deploy(before, "roll back")
        await self.keep_last()

    async def refactor(self):
        release = copy.deepcopy(self.served)
        release.constants = self.random.sample(CONSTANTS, 3)
        release.is_stringified ^= True
        release.folder = self.random.choice(["src", "lib/site-packages"])
        await self.deploy(release, f"refactor {release.constants} {release.folder}")

    async def rename_what_is_saved(self):
        """Try the opposite case, which a check that was simply deleted would let pass."""
        saved = [("Account", name) for name in self.set_in(self.own, self.own_type)]
        for line in self.lines:
            paths = self.set_in(line, self.everything.type_at)
            saved += [("Detail" if "." in x else "Line", x.rpartition(".")[2]) for x in paths]
        if saved:
            cls, name = self.random.choice(saved)
            release = copy.deepcopy(self.served)
            release.fields[cls]["renamed"] = release.fields[cls].pop(name)
            with pytest.raises(TypeError, match=name):
                await self.deploy(release, f"rename the saved {name}")

    # --- calls

    def entity(self):
        return Proxy(_Retrying(self.sandbox.client), self.module.Account, "alice", None, 30)

    async def call(self, method, *arguments, waits=False):
        self.story.append(f"{method}{arguments}")
        self.module.RUNS.clear()
        try:
            await getattr(self.entity(), method)(*arguments)
        except WaitsError:
            assert waits, "the turn waits, although nothing could be lost"
        else:
            assert not waits, "the turn has replaced an object with a field that was set"
        assert [method] == self.module.RUNS

    def new_line(self):
        values = self.served.some_line(self.random)
        self.ever_set.update(path.rpartition(".")[2] for path in values)
        return values

    async def add(self):
        self.lines.append(self.new_line())
        await self.call("add", line_of(self.module, self.lines[-1]))

    async def keep_last(self):
        values, type_at = self.new_line(), self.everything.type_at
        dropped = [path for line in self.lines[:-1] for path in self.set_in(line, type_at)]
        waits = any(self.served.type_at(path) is None for path in dropped)
        await self.call("keep_last", line_of(self.module, values), waits=waits)
        if not waits:
            self.lines = [*self.lines[-1:], values]

    async def assign(self):
        prefix, values, path, kind = self.random.choice([*self.places()])
        values[path] = self.random.choice(kind.values)
        self.ever_set.add(path.rpartition(".")[2])
        await self.call("assign", prefix + path, values[path])

    # --- the model

    def own_type(self, name):
        return self.everything.fields["Account"][name]

    @staticmethod
    def set_in(values, type_at):
        """Return the paths that have another value than a constant default."""
        return [x for x, y in values.items() if type_at(x).is_computed or y != type_at(x).values[0]]

    def places(self):
        """Yield each field that the served release knows, with the model's values of its object."""
        fields = self.served.fields
        yield from (("", self.own, name, kind) for name, kind in fields["Account"].items())
        for at, line in enumerate(self.lines):
            for cls, prefix in (("Line", ""), ("Detail", "detail.")):
                for name, kind in fields[cls].items():
                    yield f"lines[{at}].", line, prefix + name, kind

    async def compare(self):
        expected = {
            f"self.{prefix}{path}": values.get(path, kind.values[0])
            for prefix, values, path, kind in self.places()
        }
        expected["len(self.lines)"] = str(len(self.lines))
        assert await self.entity().differs(expected) == {}, expected
