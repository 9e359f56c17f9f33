import sys
from pathlib import Path

import pytest

from tests.kube.testbed.commands import TestbedError, run, succeeds, tail, wait_for


def test_run_returns_what_was_printed() -> None:
    assert run([sys.executable, "-c", "print(input())"], given="hello") == "hello\n"


def test_a_failure_reports_the_command_its_status_and_its_output() -> None:
    program = "import sys; sys.stderr.write('x' * 5000 + 'the reason'); sys.exit(3)"
    with pytest.raises(TestbedError, match=r"ended with 3:\nx+the reason$") as raised:
        run([sys.executable, "-c", program])
    assert len(str(raised.value)) < 3000


def test_a_command_that_takes_too_long_is_ended() -> None:
    program = "import time; print('began', flush=True); time.sleep(60)"
    with pytest.raises(TestbedError, match=r"took over 1 s:\nbegan"):
        run([sys.executable, "-c", program], deadline_s=1)


@pytest.mark.slow
def test_a_patient_deadline_waits_for_a_child_that_computes_and_ends_a_hung_program() -> None:
    computes = "import time\nwhile time.process_time() < 1.2: pass\nprint('done')"
    command = ["sh", "-c", '"$0" -c "$1"; true', sys.executable, computes]
    assert run(command, deadline_s=0.5, patient=True) == "done\n"
    with pytest.raises(TestbedError, match="took over"):
        run(["sleep", "60"], deadline_s=0.1, patient=True)


def test_a_program_that_cannot_be_run_is_named_with_the_reason(tmp_path: Path) -> None:
    with pytest.raises(TestbedError, match=r"`no-such-program` cannot be run: .*No such file"):
        run(["no-such-program"])
    with pytest.raises(TestbedError, match=r"cannot be run: .*Permission denied"):
        run([tmp_path])
    assert not succeeds(["no-such-program"])
    assert succeeds(["true"])


def test_waiting_returns_the_answer() -> None:
    answers = iter(["", "", "yes"])
    assert wait_for(lambda: next(answers), 10, "an answer", poll_s=0) == "yes"


def test_a_timeout_names_the_condition_and_the_last_value() -> None:
    with pytest.raises(TestbedError, match=r"in vain for rain\nseen instead:\nsunshine"):
        wait_for(lambda: False, 0, "rain", poll_s=0, seen=lambda: "sunshine")


def test_the_log_tail_is_shown_or_its_absence_explained(tmp_path: Path) -> None:
    log = tmp_path / "x.log"
    assert "no log" in tail(log)
    log.write_text("a" * 9000 + "end")
    assert tail(log).endswith("aend")
    assert len(tail(log)) == 2000
