"""Whatever PostgreSQL attaches to a query table is carried over, reported or refused."""

from __future__ import annotations

import asyncpg
import pytest

from parti.entities._tables import manage
from parti.entities._tables.definition import define
from tests.parti.entities.databases import on_postgres
from tests.parti.entities.table_helpers import save, triggers
from tests.parti.entities.tapped import execute, select

CARRIED, REPORTED, REFUSED = "carried", "reported", "refused"
COLUMNS = ["tenant:text", "owed:number"]  # the old table also has `secret`
ALTER = "ALTER TABLE accounts"
SECURED = f"GRANT SELECT ON accounts TO {{a}}, {{b}}; {ALTER} ENABLE ROW LEVEL SECURITY"
POLICY = f"{SECURED}; CREATE POLICY own ON accounts"
FUNCTION = "CREATE FUNCTION f"
# The catalog that records it, the SQL, the outcome, and the words of the report or the refusal.
# {a} and {b} are roles, and {s} is a name that no other test has.
ATTACHMENTS = [
    ("pg_class", "SELECT", CARRIED, ""),
    ("pg_class", "GRANT SELECT ON accounts TO {a} WITH GRANT OPTION", CARRIED, ""),
    ("pg_class", "GRANT SELECT, REFERENCES ON accounts TO PUBLIC", CARRIED, ""),
    ("pg_attribute", "GRANT SELECT (key, owed), UPDATE (owed) ON accounts TO {a}", CARRIED, ""),
    ("pg_shdepend", f"{ALTER} OWNER TO {{a}}", CARRIED, ""),
    ("pg_class", SECURED, CARRIED, ""),
    ("pg_policy", f"{POLICY} USING (tenant = 'a') WITH CHECK (owed > 0)", CARRIED, ""),
    ("pg_policy", f"{POLICY} FOR SELECT TO {{b}} USING (tenant <> '%s''; --')", CARRIED, ""),
    (
        "pg_policy",
        f"{POLICY} USING (true); CREATE POLICY few ON accounts AS RESTRICTIVE USING (owed = 1)",
        CARRIED,
        "",
    ),
    (
        "pg_policy",
        f"""CREATE TABLE members AS SELECT 'a' AS tenant; GRANT SELECT ON members TO PUBLIC;
        {POLICY} USING (EXISTS (SELECT FROM members m WHERE m.tenant = accounts.tenant))""",
        CARRIED,
        "",
    ),
    (
        "pg_policy",
        f"{POLICY} USING (owed = 1); {ALTER} OWNER TO {{a}}, FORCE ROW LEVEL SECURITY",
        CARRIED,
        "",
    ),
    ("pg_policy", f"{POLICY} USING (secret = 'x')", REFUSED, "column secret"),
    (
        "pg_policy",
        "CREATE TABLE t (); CREATE POLICY p ON t USING (EXISTS (SELECT FROM accounts))",
        REFUSED,
        "policy p on table t",
    ),
    ("pg_index", "CREATE INDEX i ON accounts (owed)", REPORTED, "index i"),
    ("pg_index", "CREATE UNIQUE INDEX i ON accounts (owed)", REFUSED, "index i"),
    ("pg_index", f"{ALTER} CLUSTER ON {{primary}}", REPORTED, "CLUSTER ON"),
    ("pg_constraint", f"{ALTER} ADD CONSTRAINT c CHECK (owed > 0)", REFUSED, "constraint c"),
    ("pg_constraint", f"{ALTER} ADD CONSTRAINT c UNIQUE (owed)", REFUSED, "constraint c"),
    ("pg_constraint", f"{ALTER} ADD CONSTRAINT c EXCLUDE (owed WITH =)", REFUSED, "constraint c"),
    (
        "pg_constraint",
        f"""CREATE TABLE t (x text PRIMARY KEY); INSERT INTO t VALUES ('a'), ('b');
        {ALTER} ADD CONSTRAINT c FOREIGN KEY (tenant) REFERENCES t""",
        REFUSED,
        "constraint c",
    ),
    ("pg_constraint", "CREATE TABLE t (x text REFERENCES accounts)", REFUSED, "t_x_fkey"),
    (
        "pg_trigger",
        """CREATE TRIGGER t BEFORE UPDATE ON accounts
        FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()""",
        REFUSED,
        "trigger t",
    ),
    ("pg_rewrite", "CREATE RULE r AS ON DELETE TO accounts DO ALSO NOTIFY x", REPORTED, "rule r"),
    ("pg_rewrite", "CREATE VIEW v AS TABLE accounts", REFUSED, "view v"),
    ("pg_rewrite", "CREATE MATERIALIZED VIEW v AS TABLE accounts", REFUSED, "view v"),
    ("pg_attrdef", f"{ALTER} ALTER owed SET DEFAULT 1", REPORTED, "default value for column owed"),
    ("pg_attribute", f"{ALTER} ADD x int GENERATED ALWAYS AS (1) STORED", REPORTED, "column x"),
    ("pg_attribute", f"{ALTER} ALTER owed SET NOT NULL", REFUSED, "NOT NULL on column owed"),
    ("pg_attribute", f"{ALTER} ALTER owed TYPE int", REPORTED, "owed with the type integer"),
    ("pg_attribute", f"{ALTER} ALTER owed TYPE numeric(9, 2)", REPORTED, "precision"),
    ("pg_attribute", f'{ALTER} ALTER tenant TYPE text COLLATE "C"', REPORTED, "collation"),
    ("pg_attribute", f"{ALTER} ALTER owed SET STATISTICS 5", REPORTED, "statistics"),
    ("pg_attribute", f"{ALTER} ALTER owed SET (n_distinct = 5)", REPORTED, "statistics"),
    ("pg_attribute", f"{ALTER} ALTER tenant SET STORAGE PLAIN", REPORTED, "storage"),
    ("pg_attribute", f"{ALTER} ALTER tenant SET COMPRESSION pglz", REPORTED, "storage"),
    ("pg_sequence", "CREATE SEQUENCE q OWNED BY accounts.owed", REPORTED, "sequence q"),
    ("pg_statistic_ext", "CREATE STATISTICS s ON tenant, owed FROM accounts", REPORTED, "object s"),
    ("pg_description", "COMMENT ON TABLE accounts IS 'x'", REPORTED, "comment on table"),
    ("pg_description", "COMMENT ON COLUMN accounts.owed IS 'x'", REPORTED, "comment on column"),
    ("pg_class", f"{ALTER} SET (autovacuum_enabled = off)", REPORTED, "storage parameters"),
    ("pg_class", f"{ALTER} SET (toast.autovacuum_enabled = off)", REPORTED, "storage parameters"),
    ("pg_class", f"{ALTER} SET UNLOGGED", REPORTED, "UNLOGGED"),
    ("pg_class", f"{ALTER} REPLICA IDENTITY FULL", REPORTED, "replica identity"),
    (
        "pg_class",
        f"""CREATE ACCESS METHOD {{s}} TYPE TABLE HANDLER heap_tableam_handler;
        {ALTER} SET ACCESS METHOD {{s}}""",
        REPORTED,
        "access method",
    ),
    (
        "pg_class",
        f"""SET allow_in_place_tablespaces = on\0CREATE TABLESPACE {{s}} LOCATION ''\0
        {ALTER} SET TABLESPACE {{s}}""",
        REPORTED,
        "tablespace",
    ),
    (
        "pg_class",
        f"""CREATE TYPE t AS (key text COLLATE "C", version int, tenant text, owed numeric,
        secret text); {ALTER} OF t""",
        REPORTED,
        "OF t",
    ),
    ("pg_inherits", f"CREATE TABLE t (); {ALTER} INHERIT t", REPORTED, "parent t"),
    ("pg_inherits", "CREATE TABLE t () INHERITS (accounts)", REFUSED, "table t"),
    (
        "pg_partitioned_table",
        """CREATE TABLE t (LIKE accounts) PARTITION BY LIST (tenant);
        ALTER TABLE t ATTACH PARTITION accounts DEFAULT""",
        REPORTED,
        "parent t",
    ),
    ("pg_publication_rel", "CREATE PUBLICATION {s} FOR TABLE accounts", REPORTED, "publication"),
    ("pg_depend", "CREATE PUBLICATION {s} FOR TABLES IN SCHEMA {s}", REPORTED, "publication"),
    (
        "pg_subscription_rel",  # it never connects, so its entry for the table is made by hand
        """CREATE SUBSCRIPTION {s} CONNECTION 'host=/nowhere' PUBLICATION p WITH (connect = off);
        INSERT INTO pg_subscription_rel SELECT oid, 'accounts'::regclass, 'r'
        FROM pg_subscription WHERE subname = '{s}'""",
        REPORTED,
        "subscription",
    ),
    ("pg_type", "CREATE TABLE t (x accounts)", REFUSED, "column x of table t"),
    ("pg_type", f"{FUNCTION}(accounts[]) RETURNS int RETURN 1", REFUSED, "function f"),
    ("pg_depend", f"{FUNCTION}() RETURNS int RETURN (SELECT 1 FROM accounts)", REFUSED, "f()"),
    ("pg_extension", "ALTER EXTENSION plpgsql ADD TABLE accounts", REFUSED, "extension plpgsql"),
    (
        "pg_seclabel",  # no provider of labels is installed, so the entry is made by hand
        "INSERT INTO pg_seclabel VALUES ('accounts'::regclass, 'pg_class'::regclass, 4, 'p', 'x')",
        REFUSED,
        "security label on column owed",
    ),
]
# The catalogs that can name a table, but hold nothing that a user attaches to an ordinary one.
NOT_ATTACHED = {"pg_foreign_table", "pg_statistic", "pg_init_privs", "pg_shdescription"}
NOT_ATTACHED |= {"pg_shseclabel"}
ACCESS = """
SELECT relowner, relrowsecurity, relforcerowsecurity,
    ARRAY(SELECT x::text FROM unnest(coalesce(relacl, acldefault('r', relowner))) x ORDER BY 1),
    ARRAY(SELECT (attname, attacl)::text FROM pg_attribute
        WHERE attrelid = c.oid AND attacl NOTNULL ORDER BY 1),
    ARRAY(SELECT p::text FROM pg_policies p WHERE schemaname = current_schema ORDER BY 1)
FROM pg_class c WHERE oid = 'accounts'::regclass"""


async def readable(link, roles, table):
    """Return each role, key and column that can be read."""
    found = set()
    for role in roles:
        for column in ("key", "tenant", "owed"):
            await link.execute(f"SET ROLE {role}")
            try:
                rows = await link.fetch(f"SELECT key, {column} FROM {table}")
            except asyncpg.InsufficientPrivilegeError:
                rows = []
            found |= {(role, row[0], column) for row in rows}
    await link.execute("RESET ROLE")
    return found


@pytest.fixture
async def link(url, store):
    """A connection to a schema with the table `accounts`, which the roles may not read yet."""
    await save(store, {"ann": {"tenant": "a", "owed": 1}, "bob": {"tenant": "b", "owed": 2}})
    await manage.create_table(url, define("K", "accounts", [*COLUMNS, "secret:text"]), print)
    connection = await asyncpg.connect(url, statement_cache_size=0)
    yield connection
    await connection.close()


async def roles_with_default_privileges(link):
    schema = await link.fetchval("SELECT current_schema")
    roles = {name: f'"{name} of {schema}"' for name in "abc"}
    everyone = ", ".join(roles.values())
    await link.execute(
        f"""{"".join(f"CREATE ROLE {role};" for role in roles.values())}
        GRANT USAGE ON SCHEMA {schema} TO {everyone};
        ALTER DEFAULT PRIVILEGES IN SCHEMA {schema} GRANT SELECT ON TABLES TO {everyone}"""
    )
    return schema, roles


@on_postgres
@pytest.mark.parametrize(
    ("sql", "outcome", "words"),
    [pytest.param(*row[1:], id=f"{row[0]}-{n}") for n, row in enumerate(ATTACHMENTS)],
)
async def test_an_attachment_is_carried_over_reported_or_refused(
    url, store, link, monkeypatch, sql, outcome, words
):
    schema, roles = await roles_with_default_privileges(link)
    primary = await link.fetchval(
        "SELECT conname FROM pg_constraint WHERE conrelid = 'accounts'::regclass AND contype = 'p'"
    )
    for statement in sql.format(s=schema, primary=primary, **roles).split("\0"):
        await link.execute(statement)
    before, access = await readable(link, roles.values(), "accounts"), await select(url, ACCESS)
    notes, table, fill = [], define("K", "accounts", COLUMNS), manage._fill

    async def fill_and_read(*arguments):
        result = await fill(*arguments)
        # Row security is not forced on the draft's owner, who could turn that off anyway.
        others = [roles[name] for name in ("bc" if "FORCE" in sql else "abc")]
        assert await readable(link, others, table.draft) <= before
        return result

    monkeypatch.setattr(manage, "_fill", fill_and_read)
    if outcome == REFUSED:
        of_old_table = await triggers(url)
        with pytest.raises(ValueError, match="cannot replace") as refusal:
            await manage.create_table(url, table, notes.append, replace=True)
        assert words in str(refusal.value)
        assert await triggers(url) == of_old_table, "it is refused before the fill"
    else:
        await manage.create_table(url, table, notes.append, replace=True)
        lost = {x.strip() for x in notes if x.startswith("  ")}
        lost.remove("column secret with the type text")
        assert any(words in x for x in lost) if outcome == REPORTED else not lost, lost
    assert await select(url, ACCESS) == access
    assert await readable(link, roles.values(), "accounts") == before
    await save(store, {"bob": {"tenant": "b", "owed": 3}})
    assert await link.fetchval("SELECT sum(owed) FROM accounts") == 4


@on_postgres
async def test_every_catalog_that_can_name_a_table_has_a_case(url):
    query = """SELECT fktable::text FROM pg_get_catalog_foreign_keys()
        WHERE pktable = 'pg_class'::regclass"""
    catalogs = {name for (name,) in await select(url, query)}
    assert catalogs - NOT_ATTACHED - {row[0] for row in ATTACHMENTS} == set()
    assert "pg_policy" in catalogs


@on_postgres
async def test_what_is_attached_during_the_fill_counts_too(url, link, monkeypatch):
    _, roles = await roles_with_default_privileges(link)
    await link.execute("GRANT SELECT ON accounts TO {a}, {b}".format(**roles))
    notes, fill = [], manage._fill

    async def fill_and_attach(*arguments):
        later = f"{POLICY} USING (owed = 1); REVOKE ALL ON accounts FROM {{b}}".format(**roles)
        await link.execute(f"{later}; CREATE INDEX i ON accounts (owed)")
        return await fill(*arguments)

    monkeypatch.setattr(manage, "_fill", fill_and_attach)
    await manage.create_table(url, define("K", "accounts", COLUMNS), notes.append, replace=True)
    assert {x[:2] for x in await readable(link, roles.values(), "accounts")} == {
        (roles["a"], "ann")
    }
    assert notes.count("  index i") == notes.count("  column secret with the type text") == 1


@on_postgres
async def test_an_owner_who_is_no_superuser_replaces_a_table_with_forced_row_security(url):
    schema = url.rpartition("=")[2]
    await execute(url, f"CREATE ROLE {schema} LOGIN; ALTER SCHEMA {schema} OWNER TO {schema}")
    own = url.replace("parti@", f"{schema}@")
    await manage.create_table(own, define("K", "accounts", COLUMNS), print)
    await execute(
        own,
        f"""INSERT INTO parti_entity VALUES ('K', 'ann', 1, '{{"owed": 1}}');
        CREATE POLICY all_rows ON accounts TO {schema} USING (true);
        {ALTER} ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY""",
    )
    access = await select(own, ACCESS)
    await manage.create_table(own, define("K", "accounts", COLUMNS), pytest.fail, replace=True)
    await execute(own, """INSERT INTO parti_entity VALUES ('K', 'bob', 1, '{"owed": 2}')""")
    assert await select(own, "SELECT sum(owed) FROM accounts") == [(3,)]
    assert await select(own, ACCESS) == access


@pytest.mark.parametrize("url", ["sqlite"], indirect=True)
async def test_sqlite_reports_an_index_and_refuses_a_trigger(url, store):
    await save(store, {"ann": {"owed": 1}})
    await manage.create_table(url, define("K", "accounts", COLUMNS), print)
    await execute(
        url,
        """CREATE INDEX i ON accounts (owed);
        CREATE TRIGGER t AFTER DELETE ON Accounts BEGIN SELECT 1; END""",
    )
    notes, table = [], define("K", "accounts", ["owed:number"])
    with pytest.raises(ValueError, match="trigger t"):
        await manage.create_table(url, table, notes.append, replace=True)
    await execute(url, "DROP TRIGGER t")
    await manage.create_table(url, table, notes.append, replace=True)
    assert [x for x in notes if x.startswith("  ")] == ["  index i"]
