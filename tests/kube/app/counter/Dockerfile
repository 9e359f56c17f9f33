# The TypeScript entity, on the image of the tests. Context: a folder with node and the compiled app.
ARG APP=localhost/parti/app:test
FROM ${APP}
USER 0
RUN export PATH="$PATH:/usr/sbin:/sbin" \
 && apt-get update && apt-get install --yes --no-install-recommends libatomic1  # for node
USER 65532:65532
COPY node /usr/local/bin/node
RUN node --version
COPY counter /counter
ENTRYPOINT ["node", "/counter/app.mjs"]
