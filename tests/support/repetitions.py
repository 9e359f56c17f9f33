"""The switch for tests that repeat one check many times.

They run a sample by default, so that a release can be checked in hours. The scheduled workflow sets
`PARTI_FULL_COUNTS=1`, which runs every repetition.
"""

import os
from typing import Final

FULL_COUNTS: Final = os.environ.get("PARTI_FULL_COUNTS") == "1"
