# The worker with its model, so that a pod downloads nothing. Context: the root of the repository.
# onnxruntime has no build for Python 3.15 yet.
FROM python:3.14-slim AS build
COPY . /src
RUN python -m venv /opt/embeddings \
 && /opt/embeddings/bin/pip install --no-cache-dir "/src[postgres]" uvloop \
      -r /src/examples/embeddings/requirements.txt \
 && /opt/embeddings/bin/hf download Xenova/all-MiniLM-L6-v2 onnx/model.onnx tokenizer.json \
      --local-dir /opt/embeddings/model

FROM python:3.14-slim
COPY --from=build /opt/embeddings /opt/embeddings
COPY examples/embeddings/*.py /app/examples/embeddings/
WORKDIR /app
ENV PATH=/opt/embeddings/bin:/usr/local/bin:/usr/bin:/bin PYTHONUNBUFFERED=1 \
    MODEL_FOLDER=/opt/embeddings/model
USER 65532:65532
CMD ["python", "-m", "examples.embeddings.library"]
