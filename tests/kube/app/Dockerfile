# The application of the Kubernetes tests: a worker and a load generator that note everything.
# Built on the image of the example, which has the SDK. Context: the root of the repository.
ARG EXAMPLE=ghcr.io/parti-dev/parti-example:0.16.0.dev0
FROM ${EXAMPLE}
COPY examples/demo/recorder.py /app/examples/demo/recorder.py
COPY tests/process/history.py tests/process/load.py tests/process/recorder.py tests/process/worker.py /app/tests/process/
COPY tests/kube/app /app/tests/kube/app
WORKDIR /app
ENTRYPOINT ["python", "-m"]
