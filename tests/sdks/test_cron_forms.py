"""The cluster's cron parser agrees with the table against which each SDK's sandbox is tested.

A row of `cron_forms.json` has the next three times after `after`, or `null` if it is refused.
"""

import json
from datetime import datetime
from pathlib import Path

import pytest

from parti.entities._model.cron import Cron

FORMS = json.loads(Path(__file__).with_name("cron_forms.json").read_text(encoding="utf-8"))


def milliseconds(text):
    return round(datetime.fromisoformat(text).timestamp() * 1000)


@pytest.mark.parametrize("form", FORMS, ids=lambda form: f"{form['cron']} {form['timezone']}")
def test_the_cluster_schedules_each_form_as_the_table_says(form):
    cron, at_ms = Cron.of(form["cron"], form["timezone"]), milliseconds(form["after"])
    if form["next"] is None:
        with pytest.raises(ValueError, match=r"cron expression|time zone"):
            cron.next_after(at_ms, at_ms)
    for expected in form["next"] or ():
        at_ms = cron.next_after(at_ms, at_ms)[1]
        assert at_ms == milliseconds(expected)
