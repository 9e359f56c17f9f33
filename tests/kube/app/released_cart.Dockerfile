# The last release's cart, on the image of the tests. Context: a folder with cart.py, and with the
# oldest Python of that release, in which its packages are installed.
ARG APP=localhost/parti/app:test
FROM ${APP} AS today
COPY cart.py /app/examples/cart/cart.py

FROM today AS released
COPY python /opt/released
ENV PATH=/opt/released/bin:$PATH
