# The TypeScript entity, on the image of the tests. Context: a folder with node and the compiled app.
ARG APP=localhost/parti/app:test
FROM ${APP}
COPY node /usr/local/bin/node
COPY counter /counter
ENTRYPOINT ["node", "/counter/app.mjs"]
