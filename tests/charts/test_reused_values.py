"""`helm upgrade --reuse-values`: today's templates with all the values of the released chart."""

import shutil
from pathlib import Path
from typing import Any

import helm_python
import pytest
import yaml

from parti_operator.process.config import load_config
from tests.released.programs import RELEASES, REQUIRED, missing_history, released_tree
from tests.support.optional import cannot
from tools.render_manifests import CHART, NAMESPACE, RELEASE

pytestmark = pytest.mark.external


def rendered(chart: Path, **values: Any) -> list[dict[str, Any]]:
    with helm_python.Chart.load(chart) as loaded:
        files = loaded.render(values, name=RELEASE, namespace=NAMESPACE)
    texts = (text for path, text in files.items() if path.endswith(".yaml"))
    return [each for text in texts for each in yaml.safe_load_all(text) if each]


@pytest.fixture(scope="module", params=RELEASES)
def chart(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Return today's chart with a release's values.yaml, as `--reuse-values` combines them."""
    commit = RELEASES[request.param]
    if reason := missing_history(commit):
        cannot(reason, demanded_by=REQUIRED)
    folder = tmp_path_factory.mktemp("charts") / "parti"
    shutil.copytree(CHART, folder)
    with released_tree(commit) as source:
        shutil.copy(source / "charts" / "parti" / "values.yaml", folder / "values.yaml")
    return folder


@pytest.mark.parametrize("values", [{}, {"watch": {"all": True}}, {"rolls": {"max": 3}}], ids=str)
def test_values_of_the_released_chart_are_enough(chart: Path, values: dict[str, Any]) -> None:
    made = rendered(chart, **values)
    assert {one["kind"] for one in made} >= {"CustomResourceDefinition", "Deployment"}
    [deployment] = [one for one in made if one["kind"] == "Deployment"]
    [container] = deployment["spec"]["template"]["spec"]["containers"]
    environment = {row["name"]: row["value"] for row in container["env"] if "value" in row}
    assert load_config([], environment).rolls_max == values.get("rolls", {}).get("max", 1)
