# The image of the tests with root as its user, as most public images have.
ARG APP=localhost/parti/app:test
FROM ${APP}
USER 0
