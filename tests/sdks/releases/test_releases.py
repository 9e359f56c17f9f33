"""Applications in TypeScript and Go continue with what each release's SDK and host have stored."""

import asyncio

import pytest

from tests.parti.entities.table_helpers import command
from tests.released.archives import each_archive, version_of
from tests.released.conftest import postgres, url  # noqa: F401 - fixtures
from tests.released.programs import TODAY, released
from tests.sdks.deployment import WAIT_S, deployment, with_host
from tests.sdks.releases.desks import LANGUAGES, application, new_item

pytestmark = [pytest.mark.process, pytest.mark.external, pytest.mark.timeout(1200)]


@pytest.fixture(scope="module")
def commands(tmp_path_factory):
    return {x: application(x, tmp_path_factory.mktemp(x) / "app") for x in LANGUAGES}


def archived_item(number: int, version: tuple[int, ...]) -> dict:
    """Return an item with the fields that the application had in that release, and defaults."""
    item = new_item(number)
    if version < (0, 14):
        item["home"]["zip"] = ""
    if version < (0, 4):
        item["note"] = ""
    return item


def with_defaults(items: list[dict]) -> list[dict]:
    return [{"note": "", **x, "home": {"zip": "", **x["home"]}} for x in items]


@each_archive("desks")
def test_both_languages_read_and_edit_the_archived_states_of_both(url, archive, commands, tmp_path):  # noqa: F811
    version = version_of(archive)
    items = [archived_item(number, version) for number in (1, 2)]
    entries = [*items] if version >= (0, 4) else []  # the first with logs
    with deployment(tmp_path) as cluster:
        cluster.deploy(["sleep", str(WAIT_S)])
        asyncio.run(command("adopt", url, cluster.cluster.status("m1").cluster_id))
        for number, language in enumerate(LANGUAGES, 3):
            cluster.deploy(with_host(commands[language], url), serves="Desk.read")
            added = new_item(number)
            before, items = items, [{**x, "n": x["n"] + 1} for x in [*items, added][1:]]
            entries.append(added)
            for key in LANGUAGES:  # the language that wrote the archived entities of this key
                assert with_defaults(cluster.call("Desk.read", key)["ok"]) == before, language
                for method, *args in (("add", added), ("drop",), ("count",)):
                    assert "ok" in cluster.call(f"Desk.{method}", key, args), language
                assert with_defaults(cluster.call("Desk.read", key)["ok"]) == items, language
                assert with_defaults(cluster.call("Journal.add", key, [added])["ok"]) == entries


@pytest.mark.parametrize("language", LANGUAGES)
def test_the_last_releases_sdk_works_with_todays_host_and_the_reverse(language, commands, tmp_path):
    old = application(language, tmp_path / "old", is_released=True)
    items, store = [], f"sqlite:///{tmp_path}/entities.db"
    with deployment(tmp_path) as cluster:
        for program, host in ((old, TODAY), (commands[language], released())):
            cluster.deploy(with_host(program, store, host.python), serves="Desk.read")
            items.append(new_item(len(items)))
            assert "ok" in cluster.call("Desk.add", "a", items[-1:])
            assert cluster.call("Desk.read", "a") == {"ok": items}
            assert cluster.call("Journal.add", "a", items[-1:]) == {"ok": items}
