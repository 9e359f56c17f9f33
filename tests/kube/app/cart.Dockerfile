# The cart example and its shopper, on the image of the tests. Context: the root of the repository.
ARG APP=localhost/parti/app:test
FROM ${APP}
USER 0
COPY requirements/dev.txt /dev.txt
RUN /usr/local/bin/python -m pip --python /opt/parti/bin/python install --no-cache-dir \
    --only-binary :all: $(grep -oE '^(fastapi|uvicorn)==\S+' /dev.txt)
COPY examples/cart/*.py /app/examples/cart/
USER 65532:65532
CMD ["examples.cart.cart"]
