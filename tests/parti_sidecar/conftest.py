"""Fixtures that widen the sidecar's shortest real times, which a busy machine would miss."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from parti_common.net import grpc_transport
from parti_sidecar.admin_api import service
from parti_sidecar.config.settings import GrpcServer
from parti_sidecar.process import grpc_servers
from parti_sidecar.rpc import deadlines

MARGIN_MS = 3_000


@pytest.fixture(params=list(GrpcServer), ids=str)
def either_app_server(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Run a test once with each gRPC server at the application port."""
    make = grpc_servers._app_server

    def selected(settings, *others):
        return make(replace(settings, app_server=request.param), *others)

    monkeypatch.setattr(grpc_servers, "_app_server", selected)


@pytest.fixture(params=list(GrpcServer), ids=str)
def either_peer_server(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Run a test once with each gRPC server at the peer port, and so with each kind of stream."""
    make = grpc_servers._peer_server

    def selected(settings, *others):
        return make(replace(settings, peer_server=request.param), *others)

    monkeypatch.setattr(grpc_servers, "_peer_server", selected)


@pytest.fixture
def early_answers(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make unary calls time out seconds before their deadline, so that the answer arrives."""
    monkeypatch.setattr(deadlines, "DEADLINE_MARGIN_MS", MARGIN_MS)
    monkeypatch.setattr(deadlines, "DEADLINE_MARGIN_SHARE", 1)
    monkeypatch.setattr(service, "PREPARE_MARGIN_MS", MARGIN_MS)


@pytest.fixture
def patient_dials(monkeypatch: pytest.MonkeyPatch) -> None:
    """Allow slow handshakes: members would redial, but a test's single call would fail."""
    monkeypatch.setattr(grpc_transport, "RECONNECT_ATTEMPT_MS", 20_000)
