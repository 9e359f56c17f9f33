"""The path through the pages on entities, followed as a reader would."""

from datetime import timedelta
from pathlib import Path
from types import ModuleType
from unittest.mock import Mock

import pytest
from httpx import ASGITransport, AsyncClient

import parti
from parti import Reason
from parti.entities.testing import Sandbox
from parti_cli.dev.cluster import DevCluster
from tests.kube.scenarios.console import commands, difference, section
from tests.manual.page_modules import module
from tests.manual.pages import DOCS, ROOT, blocks, written
from tests.manual.terminal import follow, type_in

BASICS, SERVICE, DATA, RELEASE = (
    DOCS / "build/entities" / name for name in ("index.md", "service.md", "data.md", "versions.md")
)


def from_page(monkeypatch: pytest.MonkeyPatch, page: Path, name: str) -> ModuleType:
    (code,) = (x for x in blocks(page, "python") if x.startswith(f"# {name}.py"))
    return module(monkeypatch, name.replace("/", "."), code)


def type_all(folder: Path, text: str) -> None:
    for pasted in commands(text):
        assert not difference(pasted, type_in(folder, pasted.command))


@pytest.mark.process
@pytest.mark.timeout(300)
def test_the_basics_and_the_repair_print_what_is_shown(tmp_path: Path) -> None:
    with DevCluster(tmp_path / ".parti" / "dev"):  # stops the cluster if a step fails
        follow(BASICS, tmp_path, killed_key="alice")
        type_all(tmp_path, written(DOCS / "on-call/repairs.md"))
    assert (tmp_path / "cart.py").read_text() == (ROOT / "examples/cart/cart.py").read_text()


@pytest.mark.slow
async def test_each_purchase_postpones_the_expiry_of_the_cart(monkeypatch) -> None:
    kind = from_page(monkeypatch, BASICS, "cart").Cart
    async with Sandbox(kind) as sandbox:
        cart = sandbox.entity(kind, "alice")
        for hours, total in ((23, 1), (23, 2), (24, 0)):
            await cart.add("apple")
            await sandbox.run_for(timedelta(hours=hours))
            assert await cart.total() == total


@pytest.mark.process
@pytest.mark.timeout(300)
def test_the_skeleton_gets_its_second_release_and_starts_over(tmp_path: Path) -> None:
    entities = tmp_path / "billing/entities.py"
    with DevCluster(tmp_path / ".parti" / "dev"):
        follow(SERVICE, tmp_path, without="Starting over")
        released = entities.read_text()
        entities.write_text(released.replace("credit", "prepaid"))
        assert "Account.credit is gone" in type_in(tmp_path, "python test_shapes.py", exit_code=1)
        entities.write_text(released)

        store = "sqlite:///billing.db"
        type_in(tmp_path, f"python -m parti.entities table {store} Account accounts credit:number")
        follow(RELEASE, tmp_path)
        type_in(tmp_path, "pytest --asyncio-mode=auto test_billing.py")
        query = "python -m sqlite3 billing.db 'SELECT version, credit FROM accounts'"
        assert type_in(tmp_path, query) == "(2, 105)\n"

        type_all(tmp_path, section(written(SERVICE), "Starting over"))
        assert type_in(tmp_path, query) == ""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("error", "status"),
    [
        (parti.EntityError("no"), 422),
        (parti.NotExecuted("", Reason.INVALID_ARGUMENT), 400),
        (parti.NotExecuted("", Reason.CONFLICT), 409),
        (parti.NotExecuted("", Reason.DEADLINE_EXCEEDED), 503),
        (parti.HandlerFailed(""), 502),
        (parti.UnknownOutcome("", Reason.HANDLER_FAILED), 504),
    ],
)
async def test_each_error_has_its_status(monkeypatch, error, status) -> None:
    from_page(monkeypatch, SERVICE, "billing/entities")
    app = from_page(monkeypatch, SERVICE, "billing/web").app
    app.state.client = Mock(entity=Mock(side_effect=error))
    async with AsyncClient(transport=ASGITransport(app), base_url="http://localhost") as http:
        assert (await http.post("/ann/purchases?article=tea")).status_code == status


@pytest.mark.process
@pytest.mark.timeout(300)
def test_the_payments_are_reported_as_shown(tmp_path: Path) -> None:
    with DevCluster(tmp_path / ".parti" / "dev"):
        follow(DATA, tmp_path)


@pytest.mark.slow
async def test_the_wallet_counts_each_payment_and_refund_once(monkeypatch) -> None:
    kind = from_page(monkeypatch, DATA, "payments").Wallet
    async with Sandbox(kind) as sandbox:
        wallet = sandbox.entity(kind, "ann")
        assert [await wallet.pay(name, 5) for name in "aab"] == [5, 5, 10]
        assert [await wallet.refund(name) for name in "bbc"] == [5, 5, 5]
        assert await wallet.latest() == ["paid a", "paid b", "refunded b"]
