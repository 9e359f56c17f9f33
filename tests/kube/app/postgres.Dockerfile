# A stand-in for the official image postgres:15, with Debian's server. Like that image, it runs as
# user 999, and creates the database in PGDATA with the password POSTGRES_PASSWORD.
FROM python:3.15-slim-bookworm
RUN useradd --uid 999 postgres \
 && mkdir /etc/postgresql-common \
 && echo 'create_main_cluster = false' > /etc/postgresql-common/createcluster.conf \
 && apt-get update && apt-get install --yes --no-install-recommends postgresql-15 \
 && rm -r /var/lib/apt/lists/* /usr/lib/*/libLLVM* /usr/lib/*/libz3* /usr/lib/postgresql/15/lib/llvmjit*
ENV PATH=/usr/lib/postgresql/15/bin:/usr/bin:/bin
CMD ["bash", "-ec", "initdb --no-sync --pwfile=<(echo \"$POSTGRES_PASSWORD\"); echo 'host all all all scram-sha-256' >> \"$PGDATA/pg_hba.conf\"; exec postgres -h '*' -k /tmp"]
