"""The libraries and the model of examples/embeddings, for its tests and its benchmark."""

import os
import subprocess
import sys
from functools import cache

import pytest

from tests.programs import program

DOWNLOAD_S = 120
_DOWNLOAD = """
from huggingface_hub import hf_hub_download
for file in ("onnx/model.onnx", "tokenizer.json"):
    path = hf_hub_download("Xenova/all-MiniLM-L6-v2", file)
print(path)
"""


@cache
def _download() -> tuple[str, str]:
    """Put the model into Hugging Face's cache. Return its folder there, or why that failed."""
    settings = {
        "PYTHONPATH": str(program("example-embeddings")),
        "HF_HUB_DISABLE_TELEMETRY": "1",
        "HF_HUB_ETAG_TIMEOUT": str(DOWNLOAD_S),  # the client fails on a value above 24 days
    }
    try:
        done = subprocess.run(
            [sys.executable, "-c", _DOWNLOAD],
            env=os.environ | settings,
            capture_output=True,
            text=True,
            check=False,
            timeout=DOWNLOAD_S,
        )
    except subprocess.TimeoutExpired:
        return "", f"it took more than {DOWNLOAD_S} s"
    if done.returncode:
        return "", done.stderr.strip().rpartition("\n")[2]
    return done.stdout.strip().rpartition("/")[0], ""


def model_folder() -> str:
    """Return the folder of the downloaded model. Skips the test if the download fails."""
    folder, failure = _download()
    if not folder:
        pytest.skip(f"the download of all-MiniLM-L6-v2 failed: {failure}")
    return folder


def model_environment() -> dict[str, str]:
    """Return the variables with which a process loads the model by name, without a network."""
    model_folder()
    return {
        "PYTHONPATH": str(program("example-embeddings")),
        "HF_HUB_OFFLINE": "1",
        "ORT_DISABLE_TELEMETRY": "1",
        "OMP_NUM_THREADS": "1",
    }
