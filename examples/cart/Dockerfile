# The worker and the web server of the carts. Context: the root of the repository.
FROM python:3.15-slim AS build
COPY . /src
RUN python -m venv /opt/cart \
 && /opt/cart/bin/pip install --no-cache-dir "/src[postgres]" fastapi uvicorn uvloop

FROM python:3.15-slim
COPY --from=build /opt/cart /opt/cart
COPY examples/cart/*.py /app/examples/cart/
WORKDIR /app
ENV PATH=/opt/cart/bin:/usr/local/bin:/usr/bin:/bin PYTHONUNBUFFERED=1
USER 65532:65532
CMD ["python", "-m", "examples.cart.cart"]
