# examples/hello/go, on the image of the tests. Context: a folder with the program.
ARG APP=localhost/parti/app:test
FROM ${APP}
COPY hello /usr/local/bin/hello
ENTRYPOINT ["hello"]
