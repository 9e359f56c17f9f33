"""A real nginx with one process, on a free port of loopback."""

import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.process.ports import claimed_base_port
from tests.programs import program

START_S = 30.0
_CONFIG = """
daemon off; master_process off; pid nginx.pid; error_log nginx.log;
events {{ worker_connections 1024; }}
http {{
  access_log off; client_body_temp_path temp; proxy_temp_path temp; fastcgi_temp_path temp;
  uwsgi_temp_path temp; scgi_temp_path temp;
  {http}
}}
"""


@contextmanager
def running_nginx(folder: Path, http: str, server: int) -> Iterator[tuple[str, int]]:
    """Yield the address and the process id. `http` is a format string with `port` and `server`."""
    folder.mkdir(exist_ok=True)
    with claimed_base_port() as port:
        (folder / "nginx.conf").write_text(
            _CONFIG.format(http=http.format(port=port, server=server))
        )
        command = [program("nginx"), "-e", "stderr", "-p", folder, "-c", "nginx.conf"]
        with subprocess.Popen(command) as nginx:
            try:
                deadline = time.monotonic() + START_S
                while not (folder / "nginx.pid").exists():  # it is written after the port is bound
                    assert nginx.poll() is None, "nginx has exited"
                    assert time.monotonic() < deadline, "nginx has not started"
                    time.sleep(0.02)
                yield f"127.0.0.1:{port}", nginx.pid
            finally:
                nginx.kill()
