"""The plot of the part `network`."""

import json
import re
from pathlib import Path

import pytest

from tests.bench.network import plot
from tests.bench.network.part import OURS, PEERS, ROUND_TRIPS_MS

POINTS = [
    {"round_trip_ms": ms, "p50_ms": dict.fromkeys((*OURS, *PEERS), 0.2 + ms)}
    for ms in ROUND_TRIPS_MS
]


def test_equal_curves_get_all_their_points_and_separate_labels(tmp_path: Path) -> None:
    (result := tmp_path / "result.json").write_text(json.dumps({"network": POINTS}))
    plot.main([str(result), "--out", str(tmp_path / "plot.svg")])
    picture = (tmp_path / "plot.svg").read_text()
    assert picture.count("<circle") == 5 * len(POINTS)
    assert len(set(re.findall(r'y="(\d+)">(?:parti|NATS),', picture))) == 5


@pytest.mark.parametrize(
    ("text", "reason"),
    [("", "cannot read"), ("{}", "0 of 4"), (json.dumps({"network": POINTS[:2]}), "2 of 4")],
    ids=["empty", "other parts", "interrupted"],
)
def test_an_incomplete_result_is_rejected(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], text: str, reason: str
) -> None:
    (result := tmp_path / "result.json").write_text(text)
    with pytest.raises(SystemExit):
        plot.main([str(result), "--out", str(tmp_path / "plot.svg")])
    assert reason in capsys.readouterr().err
