"""The manifests and queries of docs/run/autoscaling.md. Scenarios on Kubernetes run its HPAs."""

import json
import subprocess
import textwrap

import jsonschema
import kubernetes_validate
import pytest
import yaml

from tests.charts import crd
from tests.manual.pages import DOCS, ROOT, blocks
from tests.programs import program

ON_CPU, RULE, ON_HANDLERS, ON_LAG = blocks(DOCS / "run/autoscaling.md", "yaml")
SCALED_OBJECT = yaml.safe_load(ON_LAG)
[TRIGGER] = SCALED_OBJECT["spec"]["triggers"]
SCRAPES = 24  # 15 s apart


def test_the_example_has_the_first_recipe_and_the_adapters_rule():
    example = (ROOT / "examples/autoscaling/autoscaler.yaml").read_text()
    assert example.endswith(ON_CPU)
    assert textwrap.indent(RULE, "#   ") in example


@pytest.mark.slow
@pytest.mark.parametrize("changes", ["spec: {}", ON_HANDLERS], ids=["CPU", "handlers"])
def test_the_autoscalers_are_valid(changes):
    autoscaler = yaml.safe_load(ON_CPU)
    autoscaler["spec"] |= yaml.safe_load(changes)["spec"]
    kubernetes_validate.validate(autoscaler, "1.34", strict=True)


@pytest.mark.external
def test_the_scaled_object_fits_the_schemas_of_keda():
    folder = program("keda-schemas")
    definition = yaml.safe_load((folder / "keda.sh_scaledobjects.yaml").read_text())["spec"]
    [version] = definition["versions"]
    assert SCALED_OBJECT["apiVersion"] == f"{definition['group']}/{version['name']}"
    assert SCALED_OBJECT["kind"] == definition["names"]["kind"]
    schema = version["schema"]["openAPIV3Schema"]
    jsonschema.Draft4Validator(schema).validate(SCALED_OBJECT)
    assert not list(crd.unknown_fields({"spec": SCALED_OBJECT["spec"]}, schema))

    scalers = json.loads((folder / "scalers-schema.json").read_text())["scalers"]
    [parameters] = (each["parameters"] for each in scalers if each["type"] == TRIGGER["type"])
    required = {each["name"] for each in parameters if not {"optional", "default"} & each.keys()}
    assert required <= TRIGGER["metadata"].keys() <= {each["name"] for each in parameters}


def assert_stays(folder, query, series, low, high):
    """Assert that the query has one result from `low` to `high`, from the third minute on."""
    checks = [
        {
            "expr": f"count({low} <= ({query}) <= {high})",
            "eval_time": f"{15 * scrape + 5}s",
            "exp_samples": [{"labels": "{}", "value": 1}],
        }
        for scrape in range(8, SCRAPES)
    ]
    run_promtool(folder, series, checks)


def run_promtool(folder, series, checks):
    rows = [{"series": name, "values": values} for name, values in series.items()]
    tests = [{"interval": "15s", "input_series": rows, "promql_expr_test": checks}]
    (folder / "tests.yaml").write_text(
        yaml.safe_dump({"evaluation_interval": "15s", "tests": tests})
    )
    command = [program("promtool"), "test", "rules", folder / "tests.yaml"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def load(instance, job="parti", pod="orders-0"):
    return f'parti_load{{namespace="shop",pod="{pod}",instance="{instance}",job="{job}"}}'


@pytest.mark.external
@pytest.mark.parametrize(
    "series",
    [
        pytest.param({load("a"): "30x24", load("b", pod="orders-1"): "90x24"}, id="steady"),
        pytest.param({load("a"): "30x11 stale", load("b"): "_x12 30x12"}, id="replaced"),
        pytest.param({load("a"): "30x24", load("a", job="other"): "30x24"}, id="scraped twice"),
    ],
)
def test_the_adapters_rule_gives_a_pods_own_load(tmp_path, series):
    [rule] = yaml.safe_load(RULE)
    query = rule["metricsQuery"].replace("<<.GroupBy>>", "pod")
    query = query.replace("<<.Series>>", rule["seriesQuery"])
    query = query.replace("<<.LabelMatchers>>", 'namespace="shop",pod=~"orders-0"')
    assert_stays(tmp_path, query, series, 30, 30)


def lag(pod, feed="ORDERS", job="parti", cluster="orders", namespace="shop"):
    labels = f'namespace="{namespace}",parti_dev_cluster="{cluster}",pod="{cluster}-{pod}"'
    return f'parti_feed_lag_records{{{labels},feed="{feed}",job="{job}"}}'


# Each case has 900 waiting records. After three minutes, a partition with 300 of them moves.
# One of the query's eight samples may count that partition twice, or miss it.
LAGS = {
    "steady": ({lag(0): "600x24", lag(1): "300x24"}, 0),
    "two feeds": ({lag(0): "600x24", lag(0, feed="REFUNDS"): "300x24"}, 0),
    "scraped twice": ({lag(0): "900x24", lag(0, job="other"): "900x24"}, 0),
    "other clusters": (
        {lag(0): "900x24", lag(0, cluster="carts"): "50x24", lag(0, namespace="test"): "5000x24"},
        0,
    ),
    "a move": ({lag(0): "900x11 600x12", lag(1): "0x11 300x12"}, 0),
    "a move to a new pod": ({lag(0): "900x11 600x12", lag(1): "_x12 300x12"}, 0),
    "a move from a removed pod": ({lag(0): "600x11 900x12", lag(1): "300x11 stale"}, 0),
    "a move that both report": ({lag(0): "900x12 600x11", lag(1): "_x12 300x12"}, 300 / 8),
    "a move that neither reports": ({lag(0): "900x11 600x12", lag(1): "_x13 300x11"}, 300 / 8),
}


@pytest.mark.external
@pytest.mark.parametrize(("series", "error"), LAGS.values(), ids=LAGS)
def test_the_query_for_keda_gives_the_clusters_lag(tmp_path, series, error):
    error += 0.01  # averages are rounded
    assert_stays(tmp_path, TRIGGER["metadata"]["query"], series, 900 - error, 900 + error)


@pytest.mark.external
def test_the_query_for_keda_has_no_result_when_no_pod_reports_its_lag(tmp_path):
    check = {"expr": TRIGGER["metadata"]["query"], "eval_time": "5m", "exp_samples": []}
    run_promtool(tmp_path, {lag(0): "900x7 stale"}, [check])
    assert TRIGGER["metadata"]["ignoreNullValues"] == "false"
