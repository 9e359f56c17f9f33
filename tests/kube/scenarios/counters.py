"""The entity Counter on Kubernetes: its image, its PostgreSQL, and a cluster with a caller."""

import os
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.kube.scenarios.clients import DEADLINE_S, PATIENT, plain_pod, start_client
from tests.kube.scenarios.harness import Harness
from tests.kube.scenarios.objects import Document, container
from tests.kube.testbed import buildah, layout
from tests.kube.testbed.testbed import Testbed
from tests.programs import program
from tests.support.postgres import Postgres, running_postgres
from tests.support.sdks import typescript_app

IMAGE = "localhost/parti/counter:test"
APP = layout.REPOSITORY / "tests" / "kube" / "app" / "counter"
SECRET = "shop-db"
PASSWORD = "first-secret"
_DATABASE_PORT = 5432


def load_counter_image(testbed: Testbed, context: Path) -> str:
    """Compile the entity against the SDK, and load an image with it and this machine's node."""
    node, script = typescript_app(APP)
    shutil.copytree(Path(script).parent, context / "counter")
    shutil.copy(shutil.which(node), context / "node")
    buildah.build(context, "", IMAGE, APP / "Dockerfile")
    testbed.load_built((IMAGE,))
    return IMAGE


@contextmanager
def running_database(testbed: Testbed) -> Iterator[Postgres]:
    """Run PostgreSQL on this machine, with a relay to its socket from the testbed's network.

    Pods log in as `shop`, with a password.
    """
    with tempfile.TemporaryDirectory() as sockets:
        Path(sockets).chmod(0o777)  # the server runs as another user
        rules = Path(sockets) / "hba.conf"
        rules.write_text("local all all scram-sha-256\nhost all parti samehost trust\n")
        settings = (f"unix_socket_directories={sockets}", f"hba_file={rules}", "fsync=off")
        with running_postgres(*settings) as server:
            server.sql(f"CREATE ROLE shop SUPERUSER LOGIN PASSWORD '{PASSWORD}'")
            listen = f"TCP-LISTEN:{_DATABASE_PORT},bind={layout.HUB_IP},fork,reuseaddr"
            connect = f"UNIX-CONNECT:{sockets}/.s.PGSQL.{server.port}"
            command = testbed.exec_command("hub", str(program("socat")), listen, connect)
            with subprocess.Popen(command, start_new_session=True) as relay:
                try:
                    yield server
                finally:
                    os.killpg(relay.pid, signal.SIGKILL)


def url_secret(name: str = SECRET, password: str = PASSWORD) -> Document:
    """Return a Secret with the database's URL."""
    url = f"postgresql://shop:{password}@{layout.HUB_IP}/postgres?sslmode=disable"
    metadata = {"name": name}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"url": url}}


def entities(secret: str = SECRET) -> Document:
    """Return `spec.entities` for this Secret."""
    return {"store": {"secretKeyRef": {"name": secret, "key": "url"}}}


def start_counters(harness: Harness, image: str) -> None:
    """Apply a cluster of counters, and start the pod `caller` once it is whole."""
    harness.kubectl.apply(url_secret())
    harness.apply(
        template={"spec": {"containers": [container("app", image)]}},
        http={"port": 8080},
        entities=entities(),
        **PATIENT,
    )
    harness.wait_whole(DEADLINE_S)
    caller = plain_pod("caller", harness.images.app, "tests.kube.app.counter_caller", sends=True)
    start_client(harness.kubectl, caller)
