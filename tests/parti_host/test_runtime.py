"""The tests of the entity runtime pass when the same kind is served by another process."""

from tests.parti.entities.databases import on_both
from tests.parti.entities.shared_calls import *  # noqa: F403 - tests
from tests.parti.entities.shared_races import *  # noqa: F403 - tests

pytestmark = on_both
