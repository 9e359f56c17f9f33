"""Lets validators of each style refuse turns of the classes in an unpacked archive.

It prints each turn's outcome and what is saved afterwards. `reopen` runs another turn instead:

    python -m tests.parti.entities.spellings.refusals refuse|reopen FOLDER
"""

from __future__ import annotations

import asyncio
import itertools
import json
import logging
import sys
import warnings
from pathlib import Path

import parti
from parti.entities.testing import Sandbox
from tests.parti.entities.spellings.programs import imported

# Each style defines `Account`, whose validator passes its cents to `check`.
STYLES = {
    "dataclass": """
@dataclass
class Account:
    cents: int
    def __post_init__(self): check(self.cents)
""",
    "attrs": """
@attrs.define(on_setattr=attrs.setters.NO_OP)
class Account:
    cents: int = attrs.field(validator=lambda _, __, cents: check(cents))
""",
    "struct": """
class Account(msgspec.Struct):
    cents: int
    def __post_init__(self): check(self.cents)
""",
    "field-validator": """
class Account(pydantic.BaseModel):
    cents: Annotated[int, pydantic.AfterValidator(check)]
""",
    "model-validator": """
class Account(pydantic.BaseModel):
    cents: int
    @pydantic.model_validator(mode="after")
    def _checked(self):
        check(self.cents)
        return self
""",
    "pydantic-dataclass": """
@pydantic.dataclasses.dataclass
class Account:
    cents: int
    def __post_init__(self): check(self.cents)
""",
}
# An account with -1 cents raises the first of these, and so on.
ERRORS = ("Overdrawn", "RuntimeError", "AssertionError", "ValueError", "KeyError")
CHECK = f"""
import pydantic.dataclasses
class Overdrawn(parti.EntityError): ...
def check(cents):
    if cents < 0:
        raise ({", ".join(ERRORS)})[-1 - cents]("overdrawn")
    return cents
"""
NOTES = {"small": "", "large": "x" * 5_000}  # a large state is encoded in another way
CASES = [*itertools.product(("field", "entry"), NOTES, ERRORS)]


async def outcome(call) -> str:
    """Return a call's result, or the name of its error."""
    try:
        return str(await call)
    except parti.HandlerFailed as failure:
        return next((x for x in (*ERRORS, "TypeError") if x in str(failure)), str(failure))
    except parti.EntityError as error:
        return type(error).__name__


async def run(module, step: str, store: str) -> dict[str, list[str]]:
    found = {}
    async with Sandbox(module.Bank, store=store, partitions=1) as box:
        banks = {", ".join(x): box.entity(module.Bank, "-".join(x), timeout=60) for x in CASES}
        for (place, size, error), (name, bank) in zip(CASES, banks.items(), strict=True):
            if step == "refuse":
                await bank.note(NOTES[size])
                await bank.save(place, 5)
            turn = bank.save(place, -1 - ERRORS.index(error)) if step == "refuse" else bank.note("")
            found[name] = [await outcome(turn)]
        await box.restart()
        for name, bank in banks.items():
            found[name].append(await outcome(bank.saved()))
    return found


def main(step: str, folder: str) -> None:
    logging.disable(logging.CRITICAL)
    warnings.filterwarnings("ignore", "Pydantic serializer warnings")
    found = {}
    for name, source in json.loads(Path(folder, "programs.json").read_text()).items():
        seed, style = name.split(":")
        with imported(source) as module:
            cases = asyncio.run(run(module, step, f"sqlite:///{folder}/{seed}-{style}.db"))
        found |= {f"{name}, {case}": one for case, one in cases.items()}
    sys.stdout.write(json.dumps(found))


if __name__ == "__main__":
    main(*sys.argv[1:])
