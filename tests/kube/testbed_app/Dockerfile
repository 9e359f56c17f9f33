# syntax=docker/dockerfile:1
# An application without dependencies, to prove that the testbed works.
ARG BASE=python:3.15-slim
FROM ${BASE} AS check
COPY app.py /app/app.py
RUN python -m py_compile /app/app.py

FROM ${BASE} AS runtime
COPY --from=check --chown=65532:65532 /app/app.py /app/app.py
ENV PYTHONUNBUFFERED=1
USER 65532:65532
ENTRYPOINT ["python", "/app/app.py"]
