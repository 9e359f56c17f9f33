# The search worker. Context: the root of the repository.
FROM python:3.15-slim AS build
COPY . /src
RUN python -m venv /opt/search \
 && /opt/search/bin/pip install --no-cache-dir /src numpy uvloop

FROM python:3.15-slim
COPY --from=build /opt/search /opt/search
COPY examples/search/*.py /app/examples/search/
WORKDIR /app
ENV PATH=/opt/search/bin:/usr/local/bin:/usr/bin:/bin PYTHONUNBUFFERED=1
USER 65532:65532
CMD ["python", "-m", "examples.search.search"]
