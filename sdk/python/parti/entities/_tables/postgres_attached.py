"""What PostgreSQL attaches to a query table, and what becomes of it when the table is replaced.

Everything is in one of three groups. Whatever decides about access is carried over: the owner,
grants, row security and policies. Whatever would prevent the drop, or could not be carried over
without widening access, is an obstacle. The rest would be lost: a guard prevents the replacement,
and anything else is reported. The last two groups begin with `pg_depend`, so they also cover the
kinds of objects that a later PostgreSQL adds.

In the queries, `$1` is the old table's quoted name. `$2` and `$3` are the names and types of the
new table's columns.
"""

# ruff: noqa: S608 - constants

from typing import Final

# Whether the column in scope is a part of the primary key.
_IN_KEY: Final = """EXISTS (SELECT FROM pg_constraint
    WHERE (conrelid, contype) = (attrelid, 'p') AND attnum = ANY (conkey))"""
_OLD: Final = """
WITH old AS (SELECT * FROM pg_class WHERE oid = $1::text::regclass),
fields AS (
    SELECT a.*, EXISTS (SELECT FROM unnest($2::text[], $3::text[]) AS new (name, type)
        WHERE name = attname AND type::regtype = atttypid) AS is_kept
    FROM old JOIN pg_attribute a ON attrelid = old.oid AND attnum > 0 AND NOT attisdropped)"""

# An object that also has another type of dependency, such as a check, is dropped with the table.
OBSTACLES: Final = f"""{_OLD}
SELECT replace(pg_describe_object(classid, objid, objsubid), 'rule _RETURN on ', '')
FROM old JOIN pg_type t ON t.oid = reltype JOIN pg_depend ON (refclassid, refobjid) IN (
    ('pg_class'::regclass, old.oid), ('pg_type'::regclass, t.oid), ('pg_type'::regclass, typarray))
GROUP BY classid, objid, objsubid HAVING bool_and(deptype = 'n')
UNION SELECT format('%s, which needs the column %I with the type %s',
    pg_describe_object(classid, objid, 0), attname, atttypid::regtype)
FROM fields JOIN pg_depend ON (refclassid, refobjid, refobjsubid) = (
    'pg_class'::regclass, attrelid, attnum::int)
WHERE classid = 'pg_policy'::regclass AND NOT is_kept
UNION SELECT 'the table from ' || pg_describe_object(refclassid, refobjid, 0)
FROM old JOIN pg_depend ON (classid, objid, deptype) = ('pg_class'::regclass, old.oid, 'e')
UNION SELECT 'the security label on ' || pg_describe_object(classoid, objoid, objsubid)
FROM old JOIN pg_seclabel ON (classoid, objoid) = ('pg_class'::regclass, old.oid)
ORDER BY 1"""

# The primary key is replaced by the new table's own. PostgreSQL 18 lists NOT NULL as a constraint.
LOST: Final = f"""{_OLD},
parts AS (
    SELECT classid, objid FROM old
    JOIN pg_depend ON (refclassid, refobjid) = ('pg_class'::regclass, old.oid) AND deptype <> 'n'
    WHERE (classid, objid) NOT IN (
        ('pg_type'::regclass, reltype), ('pg_class'::regclass, reltoastrelid)))
SELECT pg_describe_object(classid, objid, 0) FROM parts
WHERE classid NOT IN ('pg_policy'::regclass, 'pg_publication_rel'::regclass)
    AND NOT (classid = 'pg_constraint'::regclass
        AND objid IN (SELECT oid FROM pg_constraint WHERE contype IN ('p', 'n')))
UNION SELECT 'comment on ' || pg_describe_object(classoid, objoid, objsubid)
FROM old, pg_description WHERE (classoid, objoid) = ('pg_class'::regclass, old.oid)
    OR (classoid, objoid) IN (SELECT * FROM parts)
UNION SELECT format('its subscribers in publication %I', pubname) FROM old, pg_publication_tables
WHERE tablename = relname AND quote_ident(schemaname)::regnamespace = relnamespace
UNION SELECT 'its place in ' || pg_describe_object('pg_subscription'::regclass, srsubid, 0)
FROM old JOIN pg_subscription_rel ON srrelid = old.oid
UNION SELECT 'its parent ' || inhparent::regclass::text
FROM old JOIN pg_inherits ON inhrelid = old.oid
UNION SELECT setting FROM old, LATERAL (VALUES
    ('its storage parameters', reloptions IS DISTINCT FROM '{{fillfactor=80}}'
        OR (SELECT reloptions FROM pg_class WHERE oid = old.reltoastrelid) NOTNULL),
    ('its tablespace', reltablespace <> 0),
    ('its access method', relam <> (SELECT oid FROM pg_am WHERE amname = 'heap')),
    ('its replica identity', relreplident <> 'd'),
    ('UNLOGGED', relpersistence <> 'p'),
    ('OF ' || reloftype::regtype::text, reloftype <> 0),
    ('CLUSTER ON', EXISTS (SELECT FROM pg_index WHERE indrelid = old.oid AND indisclustered))
    ) AS settings (setting, is_set) WHERE is_set
UNION SELECT format(setting, attname) FROM fields f JOIN pg_type t ON t.oid = atttypid,
LATERAL (VALUES
    ('column %I with the type ' || replace(atttypid::regtype::text, '%', '%%'), NOT is_kept),
    ('the precision of column %I', atttypmod <> -1),
    ('NOT NULL on column %I', attnotnull AND attname <> 'version' AND NOT {_IN_KEY}),
    ('the collation of column %I', attcollation <> CASE WHEN {_IN_KEY}
        THEN 'pg_catalog."C"'::regcollation::oid ELSE typcollation END),
    ('the statistics settings of column %I', attstattarget >= 0 OR attoptions NOTNULL),
    ('the storage settings of column %I',
        attstorage <> typstorage OR to_jsonb(f) ->> 'attcompression' <> '')
    ) AS settings (setting, is_set) WHERE is_set
ORDER BY 1"""

# What can reject a turn or act on it. A constraint's own index and triggers are not listed again.
GUARDS: Final = f"""
SELECT pg_describe_object('pg_constraint'::regclass, oid, 0) FROM pg_constraint
WHERE conrelid = $1::text::regclass AND contype NOT IN ('p', 'n')
UNION SELECT pg_describe_object('pg_class'::regclass, indexrelid, 0) FROM pg_index
WHERE indrelid = $1::text::regclass AND indisunique AND NOT EXISTS (
    SELECT FROM pg_constraint WHERE (conrelid, conindid) = (indrelid, indexrelid))
UNION SELECT pg_describe_object('pg_trigger'::regclass, oid, 0) FROM pg_trigger
WHERE tgrelid = $1::text::regclass AND NOT tgisinternal
UNION SELECT format('NOT NULL on column %I', attname) FROM pg_attribute
WHERE attrelid = $1::text::regclass AND attnum > 0 AND attnotnull
    AND attname <> 'version' AND NOT {_IN_KEY}
ORDER BY 1"""

# The id and the function of a table that follows the kind `$4` and has all the new one's columns.
DEFINITION: Final = f"""{_OLD}
SELECT conname, prosrc FROM old JOIN pg_constraint ON conrelid = old.oid AND contype = 'p'
JOIN pg_trigger t ON (tgrelid, tgname) = ('parti_entity'::regclass, conname)
JOIN pg_proc p ON p.oid = tgfoid
WHERE (SELECT count(*) FROM fields WHERE is_kept) = cardinality($2) AND strpos(
    pg_get_triggerdef(t.oid), format('(new.kind = ''%s''::', replace($4, '''', ''''''))) > 0"""

INDEXES: Final = """SELECT pg_get_indexdef(indexrelid) FROM pg_index
WHERE indrelid = $1::text::regclass AND NOT indisprimary ORDER BY 1"""

# The statements that give the draft `$4` exactly the old table's owner, grants and row security.
# They first revoke what the draft has, such as the grants of ALTER DEFAULT PRIVILEGES. Revoking a
# right on a table also revokes it on the columns.
ACCESS: Final = f"""{_OLD},
draft AS (SELECT * FROM pg_class WHERE oid = $4::text::regclass),
roles AS (SELECT oid, quote_ident(rolname) AS role FROM pg_roles UNION ALL SELECT 0, 'PUBLIC'),
grants AS (
    SELECT '' AS part, (aclexplode(coalesce(relacl, acldefault('r', relowner)))).* FROM old
    UNION ALL SELECT format('(%I)', attname), (aclexplode(attacl)).* FROM fields WHERE is_kept)
SELECT statement FROM (
    SELECT 1, format('ALTER TABLE %s OWNER TO %s', $4, role)
    FROM old, draft, roles WHERE roles.oid = old.relowner AND old.relowner <> draft.relowner
    UNION SELECT 2, format('REVOKE ALL ON %s FROM %s CASCADE', $4, role) FROM roles
    WHERE oid IN (SELECT (aclexplode(relacl)).grantee FROM draft
        UNION SELECT (aclexplode(attacl)).grantee FROM draft JOIN pg_attribute ON attrelid = oid)
    UNION SELECT 3, format('GRANT %s %s ON %s TO %s %s', privilege_type, part, $4, role,
        CASE WHEN is_grantable THEN 'WITH GRANT OPTION' END)
    FROM grants JOIN roles ON roles.oid = grantee
    UNION SELECT 4, format('ALTER TABLE %s %s ROW LEVEL SECURITY', $4,
        CASE WHEN relrowsecurity THEN 'ENABLE' ELSE 'DISABLE' END) FROM old
    ) AS statements (step, statement) ORDER BY step"""

# The statements that create the old table's policies, once the new table has its name. FORCE comes
# only with them, because it would keep the owner from filling a draft that has none.
POLICIES: Final = """
SELECT format('CREATE POLICY %I ON %s AS %s FOR %s TO %s', policyname, $1::text, permissive, cmd,
        (SELECT string_agg(quote_ident(role), ', ') FROM unnest(roles) AS role))
    || coalesce(' USING (' || qual || ')', '') || coalesce(' WITH CHECK (' || with_check || ')', '')
FROM pg_policies WHERE format('%I.%I', schemaname, tablename) = (
    SELECT format('%s.%I', relnamespace::regnamespace, relname) FROM pg_class
    WHERE oid = $1::text::regclass)
UNION ALL SELECT format('ALTER TABLE %s FORCE ROW LEVEL SECURITY', $1::text) FROM pg_class
WHERE oid = $1::text::regclass AND relforcerowsecurity"""
