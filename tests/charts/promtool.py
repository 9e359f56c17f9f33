"""Runs Prometheus's promtool on the alerts of the rendered chart."""

import subprocess

import yaml

from tests.charts import chart
from tests.programs import program


def promtool(folder, *arguments):
    values = {"monitoring": {"prometheusRule": {"enabled": True}}}
    rules = chart.one(chart.rendered(values), "PrometheusRule")["spec"]
    (folder / "rules.yaml").write_text(yaml.safe_dump(rules))
    command = [program("promtool"), *arguments]
    done = subprocess.run(
        command, cwd=folder, capture_output=True, text=True, timeout=120, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr


def evaluate(folder, tests):
    """Run promtool's unit tests on the chart's alerts."""
    document = {"rule_files": ["rules.yaml"], "evaluation_interval": "1m", "tests": tests}
    (folder / "tests.yaml").write_text(yaml.safe_dump(document))
    promtool(folder, "test", "rules", "tests.yaml")
