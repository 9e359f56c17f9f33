# The images of parti. `--target sidecar` (the default) and `--target operator` are what a cluster
# runs; `--target example` is an application. Dependencies are installed as wheels only.
# The hot-path modules are compiled, which takes minutes; `--build-arg COMPILE=0` skips that.
# `COMPILE=profile`, which releases use, takes three times as long and makes them faster.
# The images need no shell, and run as 65532 on a read-only root.
# To pin the base image: --build-arg BASE=python:3.15-slim@sha256:...
# /opt/parti/sbom.json lists the packages in an image, with their versions and licences (CycloneDX).
ARG BASE=python:3.15-slim

FROM ${BASE} AS wheel
ARG COMPILE=1
WORKDIR /src
COPY requirements/dev.txt requirements/sidecar.txt ./
RUN grep -E '^(hatchling|editables|packaging|pathspec|pluggy|trove-classifiers|tomlkit)==' dev.txt > build.txt \
 && case "$COMPILE" in \
    0) ;; \
    1|profile) grep -E '^(mypy|mypy-extensions|ast-serialize|librt|typing-extensions|setuptools|msgspec|types-protobuf|xxhash)==' dev.txt >> build.txt \
       && apt-get update && apt-get install --yes --no-install-recommends gcc libc6-dev libpython3-dev ;; \
    *) echo "COMPILE must be 1, 0 or profile" >&2; false ;; \
    esac \
 && python -m pip install --no-cache-dir --only-binary :all: -r build.txt
# The profile comes from real sidecars with TLS.
RUN [ "$COMPILE" != profile ] \
 || { apt-get install --yes --no-install-recommends openssl \
      && python -m pip install --no-cache-dir --only-binary :all: -r sidecar.txt; }
COPY pyproject.toml LICENSE ./
COPY tools/compiled_wheel.py tools/compile_modules.py tools/train_profile.py tools/
COPY sidecar sidecar
COPY host host
COPY sdk/python sdk/python
COPY cli cli
COPY common common
COPY proto proto
# The README and the operator stay out of this wheel, so that a change of either compiles nothing.
# hatchling runs without pip, which would hide the progress of the compilation.
RUN touch README.md && mkdir -p operator/parti_operator \
 && PARTI_COMPILE="$COMPILE" python -m hatchling build --target wheel --directory /wheels

# The dependencies have their own layer, which rarely changes between versions, so an update only
# fetches and unpacks parti itself.
FROM ${BASE} AS sidecar-needs
COPY requirements/sidecar.txt /requirements.txt
RUN python -m venv --without-pip /opt/parti \
 && python -m pip --python /opt/parti/bin/python install --no-cache-dir --only-binary :all: \
    -r /requirements.txt

FROM ${BASE} AS sbom
COPY requirements/sbom.txt /requirements.txt
RUN python -m venv --without-pip /sbom \
 && python -m pip --python /sbom/bin/python install --no-cache-dir --only-binary :all: \
    --no-compile -r /requirements.txt
COPY pyproject.toml /

FROM sbom AS sidecar-sbom
COPY --from=sidecar-needs /opt/parti /opt/parti
RUN /sbom/bin/cyclonedx-py environment --pyproject /pyproject.toml --output-reproducible \
    --no-validate --output-file /sbom.json /opt/parti/bin/python

FROM sidecar-needs AS sidecar-parti
COPY --from=wheel /wheels /wheels
RUN python -m pip --python /opt/parti/bin/python install --no-cache-dir --no-deps --prefix /new \
    /wheels/*.whl \
 && rm /new/bin/parti-operator

# The operator imports none of the Kubernetes client's 1,500 generated modules. They would be half
# the size of its dependencies, so they are deleted.
FROM ${BASE} AS operator-needs
COPY requirements/operator.txt /requirements.txt
RUN python -m venv --without-pip /opt/parti \
 && python -m pip --python /opt/parti/bin/python install --no-cache-dir --only-binary :all: \
    --no-compile -r /requirements.txt \
 && find /opt/parti -regex '.*/client/\(api\|models\)/[a-z].*' -delete \
 && python -m compileall -q /opt/parti/lib

FROM sbom AS operator-sbom
COPY --from=operator-needs /opt/parti /opt/parti
RUN /sbom/bin/cyclonedx-py environment --pyproject /pyproject.toml --output-reproducible \
    --no-validate --output-file /sbom.json /opt/parti/bin/python

# For `--output`: the SBOMs as release files.
FROM scratch AS sboms
COPY --from=sidecar-sbom /sbom.json /parti-sidecar.cdx.json
COPY --from=operator-sbom /sbom.json /parti-operator.cdx.json

FROM operator-needs AS operator-parti
COPY --from=wheel /wheels /wheels
RUN python -m pip --python /opt/parti/bin/python install --no-cache-dir --no-deps --prefix /new \
    /wheels/*.whl \
 && rm /new/bin/parti-sidecar /new/bin/parti-host
COPY operator/parti_operator /parti_operator
RUN chmod -R a+rX /parti_operator && cp -r /parti_operator /new/lib/python3.*/site-packages/ \
 && python -m compileall -q /new/lib/python3.*/site-packages/parti_operator

# Precompile the standard library. The official image has no bytecode and a read-only root cannot
# cache it, which would cost a second of CPU for every container start, hook and command.
FROM ${BASE} AS runtime
RUN python -m compileall -q "$(python -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')"

FROM runtime AS operator
LABEL org.opencontainers.image.title="parti-operator" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY --from=operator-needs /opt/parti /opt/parti
COPY --from=operator-parti /new /opt/parti
COPY --from=operator-sbom /sbom.json /opt/parti/
ENV PATH=/opt/parti/bin:/usr/local/bin:/usr/bin:/bin \
    PYTHONUNBUFFERED=1 PYTHONDONTWRITEBYTECODE=1
USER 65532:65532
ENTRYPOINT ["parti-operator"]

FROM runtime AS packages
COPY --from=sidecar-needs /opt/parti /opt/parti
COPY --from=sidecar-parti /new /opt/parti
COPY --from=sidecar-sbom /sbom.json /opt/parti/
ENV PATH=/opt/parti/bin:/usr/local/bin:/usr/bin:/bin \
    PYTHONUNBUFFERED=1 PYTHONDONTWRITEBYTECODE=1
USER 65532:65532

FROM packages AS example
LABEL org.opencontainers.image.title="parti-example" \
      org.opencontainers.image.licenses="Apache-2.0"
COPY examples/hello /app
ENTRYPOINT ["python", "/app/app.py"]

FROM packages AS sidecar
LABEL org.opencontainers.image.title="parti-sidecar" \
      org.opencontainers.image.licenses="Apache-2.0"
ENTRYPOINT ["parti-sidecar"]
