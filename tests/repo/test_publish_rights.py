"""A refused name or right stops a release before its first part is published.

One server on loopback stands in for GitHub's identities, its registry, npm and PyPI.
"""

import json
import os
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qs

import pytest

from tests.programs import program
from tools import go_tags, publish
from tools.images import IMAGES

pytestmark = pytest.mark.external

PACKAGES = [*(f"me/parti-{target}" for target in IMAGES), "me/charts/parti"]
# The authorization or body that each POST must have.
RIGHTS = {
    **{f"/v2/{name}/blobs/uploads/": f"Bearer repository:{name}:push,pull" for name in PACKAGES},
    "/-/npm/v1/oidc/token/exchange/package/parti": "Bearer for npm:127.0.0.1",
    "/_/oidc/mint-token": '{"token": "for index"}',
}


class Destinations(BaseHTTPRequestHandler):
    def do_GET(self):
        path, _, query = self.path.partition("?")
        if path == self.server.refused:
            self.answer(404)
        elif path == "/identity" and self.headers["Authorization"] == "Bearer job":
            self.answer(200, value=f"for {parse_qs(query)['audience'][0]}")
        elif path == "/token":
            self.answer(200, token=parse_qs(query)["scope"][0])
        elif path == "/_/oidc/audience":
            self.answer(200, audience="index")
        else:
            self.answer(200 if path == "/parti" else 401)

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        is_known = RIGHTS[self.path] == (body or self.headers["Authorization"])
        self.answer(200 if is_known and self.path != self.server.refused else 403)

    def answer(self, status, **content):
        self.send_response(status)
        self.send_header("WWW-Authenticate", f'Bearer realm="http://{self.headers["Host"]}/token"')
        self.end_headers()
        self.wfile.write(json.dumps(content).encode())


@pytest.fixture
def server(tmp_path, monkeypatch):
    """The server of all destinations. A release exits where it would publish its first part."""
    for name in ("git", "npm", "gh"):
        (tmp_path / name).touch(mode=0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}{program('crane').parent}")
    (tmp_path / "config.json").write_text("{}")
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    monkeypatch.setattr(publish, "check_files", lambda _: None)
    monkeypatch.setattr(publish, "notes", str)
    monkeypatch.setattr(go_tags, "push", lambda _: sys.exit("the first part"))
    with ThreadingHTTPServer(("127.0.0.1", 0), Destinations) as server:
        at = f"127.0.0.1:{server.server_port}"
        monkeypatch.setenv("ACTIONS_ID_TOKEN_REQUEST_URL", f"http://{at}/identity?version=2")
        monkeypatch.setenv("ACTIONS_ID_TOKEN_REQUEST_TOKEN", "job")
        given = f"--git={at} --registry={at}/me --index={at} --upload={at}/legacy/ --npm={at}"
        monkeypatch.setattr(sys, "argv", ["publish", str(tmp_path), *given.split()])
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield server
        server.shutdown()


@pytest.mark.parametrize(
    ("refused", "ending"),
    [
        ("", "the first part"),
        ("/parti", "no package parti"),
        ("/identity", "id-token"),
        *((path, f"{path} answers 403") for path in RIGHTS),
    ],
)
def test_publishing_begins_only_if_no_destination_refuses(server, refused, ending):
    server.refused = refused
    with pytest.raises(SystemExit, match=ending):
        publish.main()
