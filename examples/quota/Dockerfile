# The quota server. Context: this folder.
FROM python:3.15-slim
RUN pip install --no-cache-dir grpcio grpcio-tools grpcio-health-checking
COPY quota.proto server.py /app/
USER 65532:65532
CMD ["python", "/app/server.py"]
