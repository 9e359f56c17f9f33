"""The seeds of a random test. Each test that uses them carries the marker `seeded`.

`PARTI_SEED=7` replays one seed, and `PARTI_SEED=0-999` runs that range with its end.
`PARTI_SEED=500+` runs each test's own number of new seeds from 500 on, as `make explore` does.
"""

import os


def chosen_seeds(usual: int, *, new: int, first: int = 0) -> range:
    """Return the seeds that `PARTI_SEED` names, or else `usual` seeds from `first` on."""
    given = os.environ.get("PARTI_SEED") or f"{first}-{first + usual - 1}"
    if given.endswith("+"):
        return range(int(given[:-1]), int(given[:-1]) + new)
    start, _, last = given.partition("-")
    return range(int(start), int(last or start) + 1)
