"""The embedding model all-MiniLM-L6-v2 on ONNX Runtime. This module knows nothing of parti."""

# These libraries belong to this example alone, so the project's environment lacks them.
# mypy: disable-error-code="import-not-found, import-untyped"

import os
from itertools import groupby
from pathlib import Path

os.environ.setdefault("ORT_DISABLE_TELEMETRY", "1")  # must be set before ONNX Runtime starts

import numpy as np
import onnxruntime
from huggingface_hub import hf_hub_download
from numpy.typing import NDArray
from tokenizers import Tokenizer

NAME = "Xenova/all-MiniLM-L6-v2"
TOKENS_MAX = 256  # the length at which the model's authors cut a text off


def find(file: str) -> str:
    """Return the path of a model file: in `$MODEL_FOLDER`, or else from Hugging Face."""
    if not (folder := os.environ.get("MODEL_FOLDER")):
        return str(hf_hub_download(NAME, file))
    if not (path := Path(folder, file)).is_file():
        raise FileNotFoundError(f"there is no {path}: set MODEL_FOLDER to a copy of {NAME}")
    return str(path)


class Model:
    """Turns texts into vectors of length 1, whose dot product measures their similarity."""

    def __init__(self) -> None:
        options = onnxruntime.SessionOptions()
        # The default is a thread for each core of the node, whatever the pod may use.
        options.intra_op_num_threads = int(os.environ.get("MODEL_THREADS", "1"))
        options.add_session_config_entry("session.intra_op.allow_spinning", "0")
        self._session = onnxruntime.InferenceSession(find("onnx/model.onnx"), options)
        tokenizer = Tokenizer.from_file(find("tokenizer.json"))
        tokenizer.padding = tokenizer.truncation = None
        self._tokenizer = tokenizer.compile()

    def embed(self, texts: list[str]) -> list[NDArray[np.float32]]:
        """Return a vector for each text. Raise ValueError if a text is empty or too long."""
        tokens = [self._tokens(text) for text in texts]
        vectors: dict[int, NDArray[np.float32]] = {}

        def size_class(number: int) -> int:
            return (len(tokens[number]) // 32).bit_length()

        # Texts are padded to the longest one, so a long text must not run with short ones.
        for _, group in groupby(sorted(range(len(texts)), key=size_class), size_class):
            numbers = list(group)
            vectors.update(zip(numbers, self._run([tokens[x] for x in numbers]), strict=True))
        return [vectors[number] for number in range(len(texts))]

    def _tokens(self, text: str) -> list[int]:
        ids: list[int] = self._tokenizer.encode(text).ids
        if len(ids) <= 2:  # only the markers of the start and the end
            raise ValueError(f"the text {text!r} is empty")
        if len(ids) > TOKENS_MAX:
            raise ValueError(f"the text has {len(ids)} tokens: split it into parts of {TOKENS_MAX}")
        return ids

    def _run(self, tokens: list[list[int]]) -> NDArray[np.float32]:
        ids = np.zeros((len(tokens), max(map(len, tokens))), np.int64)
        mask = np.zeros_like(ids)
        for row, each in enumerate(tokens):
            ids[row, : len(each)], mask[row, : len(each)] = each, 1
        inputs = {"input_ids": ids, "attention_mask": mask, "token_type_ids": np.zeros_like(ids)}
        hidden = self._session.run(["last_hidden_state"], inputs)[0]
        sums: NDArray[np.float32] = np.einsum("btd,bt->bd", hidden, mask.astype(np.float32))
        sums /= np.linalg.norm(sums, axis=1, keepdims=True)
        return sums
