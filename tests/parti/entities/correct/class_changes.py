"""The generator of class changes, whose releases must also start at a real worker.

`versions/series.py` shows that `check_shapes` refuses every unsafe change. Here the worker's own
check gets safe changes, rollbacks and hotfixes, and at the end a new version with its conversions.
"""

import copy
import sys

from parti.entities.testing import Sandbox
from tests.parti.entities.versions.programs import Editor, first_program, functions_between
from tests.parti.entities.versions.series import Release, imported


def _edited(program, names, random, last_id):
    while True:
        changed, name = copy.deepcopy(program), random.choice(names)
        changed.last_id = last_id  # so that a hotfix takes no name of a release that was reverted
        try:
            getattr(Editor(changed, random), name)()
        except IndexError:
            continue
        return name, changed


async def run(random, story):
    """Deploy releases, each of which must read what its predecessors have saved."""
    served = Release(first_program(random))
    releases, readable = [served], {served: {}}
    story.append(served.program.source())
    async with Sandbox(served.module.Account, partitions=1) as sandbox:
        steps = [*random.choices(["safe", "safe", "rollback"], k=3), "version"]
        for key, step in enumerate(steps):
            place = next(x for x in served.program.places.fields.values() if x.name == "held")
            values = [served.value(random, place.type) for _ in range(3)]
            await sandbox.entity(served.module.Account, str(key)).put(values)
            saved = readable[served] = readable[served] | {str(key): served.meaning(values)}
            if step == "rollback":
                served = random.choice(releases)
                story.append(f"# roll back to release {releases.index(served)}")
            else:
                last, last_id = served.program, max(x.program.last_id for x in releases)
                names = Editor.LISTED if step == "safe" else Editor.UNLISTED
                name, program = _edited(last, names, random, last_id)
                if step == "version":
                    imported("shop_v1", last.source())
                    program.version, program.functions = 2, functions_between(last, program)
                story.append(f"# release {len(releases)}: {name}{program.source()}")
                releases.append(served := Release(program))
                readable[served] = {x: served.expected(y) for x, y in saved.items()}
            sys.modules["shop"] = served.module
            await sandbox.restart(served.module.Account)
            for name, meaning in readable[served].items():
                found = await sandbox.entity(served.module.Account, name).get()
                assert repr(served.meaning(found)) == repr(meaning)
