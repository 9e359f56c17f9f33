# The worker and the web server of the chats. Context: the root of the repository.
FROM python:3.15-slim AS build
COPY . /src
RUN python -m venv /opt/agent \
 && /opt/agent/bin/pip install --no-cache-dir "/src[postgres]" "fastapi>=0.135" pydantic-ai-slim uvicorn uvloop

FROM python:3.15-slim
COPY --from=build /opt/agent /opt/agent
COPY examples/agent /app/examples/agent/
WORKDIR /app
ENV PATH=/opt/agent/bin:/usr/local/bin:/usr/bin:/bin PYTHONUNBUFFERED=1
USER 65532:65532
CMD ["python", "-m", "examples.agent.chat"]
