-- Creates the entity tables in the first schema of the search path.
-- postgres_routines.sql must follow.
-- Every write is a single statement, so a frozen client never holds a lock. Running workers use
-- these tables and call these functions: keep their columns and signatures, and add no overloads.

SELECT pg_advisory_xact_lock(hashtext('parti.entities'));  -- workers may start concurrently

CREATE TABLE IF NOT EXISTS parti_cluster (
    one int PRIMARY KEY, id text NOT NULL, buckets int NOT NULL);
CREATE TABLE IF NOT EXISTS parti_fence (
    modulus int, partition int, epoch bigint NOT NULL, token bigint NOT NULL,
    PRIMARY KEY (modulus, partition)) WITH (fillfactor = 30);
CREATE TABLE IF NOT EXISTS parti_entity (
    kind text COLLATE "C", key text COLLATE "C", version int NOT NULL, data bytea NOT NULL,
    PRIMARY KEY (kind, key)) WITH (fillfactor = 80);
CREATE TABLE IF NOT EXISTS parti_due (
    kind text COLLATE "C", key text COLLATE "C", name text COLLATE "C", at_ms bigint NOT NULL,
    call bytea NOT NULL, bucket int NOT NULL, hash_high bigint NOT NULL, hash_low bigint NOT NULL,
    PRIMARY KEY (kind, key, name));
-- Indexes `name || ''`, not `name`, so that the planner cannot choose this index to delete by name.
CREATE INDEX IF NOT EXISTS parti_due_time ON parti_due (bucket, at_ms, (name || ''));
CREATE TABLE IF NOT EXISTS parti_receipt (
    modulus int, partition int, token bigint, until_ms bigint NOT NULL, data bytea NOT NULL,
    PRIMARY KEY (modulus, partition, token));
CREATE INDEX IF NOT EXISTS parti_receipt_time ON parti_receipt (until_ms);

CREATE OR REPLACE FUNCTION parti_take(
    asking text, moduli int[], partitions int[], epochs bigint[], tokens bigint[],
    OUT owner_id text, OUT bucket_count int, OUT passed bigint[])
LANGUAGE plpgsql AS $$
DECLARE
    f record;
BEGIN
    passed := '{}';
    INSERT INTO parti_cluster VALUES (1, asking, moduli[1]) ON CONFLICT DO NOTHING;
    -- Serialize all takes: a parent partition and its child may share no fence row to lock.
    SELECT id, buckets INTO owner_id, bucket_count FROM parti_cluster FOR UPDATE;
    IF owner_id <> asking THEN
        RETURN;
    END IF;
    -- Lock fences in the same order as parti_commit, to avoid deadlocks.
    PERFORM FROM parti_fence, unnest(moduli, partitions) AS u (m, p)
    WHERE modulus <= m AND partition = p % modulus
    ORDER BY modulus, partition FOR UPDATE OF parti_fence;
    FOR f IN SELECT * FROM unnest(moduli, partitions, epochs, tokens) AS u (m, p, e, t) LOOP
        CONTINUE WHEN EXISTS (SELECT FROM parti_fence WHERE modulus > f.m AND partition % f.m = f.p);
        INSERT INTO parti_fence VALUES (f.m, f.p, f.e, f.t) ON CONFLICT (modulus, partition)
        DO UPDATE SET epoch = f.e, token = f.t WHERE parti_fence.epoch <= f.e;
        CONTINUE WHEN NOT FOUND;
        DELETE FROM parti_fence WHERE modulus < f.m AND partition = f.p % modulus;
        passed := passed || f.t;
    END LOOP;
END $$;

CREATE OR REPLACE FUNCTION parti_adopt(asking text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    UPDATE parti_cluster SET id = asking;
    IF NOT FOUND THEN
        RAISE 'no cluster has used this database';
    END IF;
    DELETE FROM parti_fence;
END $$;

-- Apply the writes whose token is current, and return the tokens of all that are saved. Each state
-- (s_) and due row (d_) carries the token of its write; a row without data is deleted. Queries are
-- planned once, possibly on empty tables, so the settings force the use of indexes.
CREATE OR REPLACE FUNCTION parti_commit(
    moduli int[], partitions int[], tokens bigint[], untils bigint[], receipts bytea[],
    s_token bigint[], s_kind text[], s_key text[], s_version int[], s_data bytea[],
    d_token bigint[], d_kind text[], d_key text[], d_name text[], d_at bigint[], d_call bytea[],
    d_bucket int[], d_high bigint[], d_low bigint[])
RETURNS bigint[] LANGUAGE plpgsql
SET plan_cache_mode = force_generic_plan SET jit = off
SET enable_seqscan = off SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
    passed bigint[];
    saved bigint[];
    gone record;
BEGIN
    SELECT array_agg(t) FILTER (WHERE token = t), array_agg(t) FILTER (WHERE token IN (t, t + 1))
    INTO passed, saved FROM (
        SELECT token, t FROM unnest(moduli, partitions, tokens) AS u (m, p, t)
        JOIN parti_fence ON modulus = m AND partition = p
        ORDER BY modulus, partition FOR UPDATE OF parti_fence) AS locked;
    UPDATE parti_fence SET token = t + 1 FROM unnest(moduli, partitions, tokens) AS u (m, p, t)
    WHERE modulus = m AND partition = p AND t = ANY (passed);

    INSERT INTO parti_entity
    SELECT k, y, v, d FROM unnest(s_token, s_kind, s_key, s_version, s_data) AS u (t, k, y, v, d)
    WHERE d IS NOT NULL AND t = ANY (passed)
    ON CONFLICT (kind, key) DO UPDATE SET version = excluded.version, data = excluded.data;
    FOR gone IN SELECT * FROM unnest(s_token, s_kind, s_key, s_version) AS u (t, k, y, v)
        WHERE v IS NULL AND t = ANY (passed)
    LOOP
        DELETE FROM parti_entity WHERE kind = gone.k AND key = gone.y;
    END LOOP;

    IF cardinality(d_token) > 0 THEN
        INSERT INTO parti_due SELECT k, y, n, a, c, b, h, l
        FROM unnest(d_token, d_kind, d_key, d_name, d_at, d_call, d_bucket, d_high, d_low)
            AS u (t, k, y, n, a, c, b, h, l)
        WHERE c IS NOT NULL AND t = ANY (passed)
        ON CONFLICT (kind, key, name) DO UPDATE SET at_ms = excluded.at_ms, call = excluded.call;
        FOR gone IN SELECT * FROM unnest(d_token, d_kind, d_key, d_name, d_at) AS u (t, k, y, n, a)
            WHERE a IS NULL AND t = ANY (passed)
        LOOP
            DELETE FROM parti_due WHERE kind = gone.k AND key = gone.y AND name = gone.n;
        END LOOP;
    END IF;

    INSERT INTO parti_receipt
    SELECT * FROM unnest(moduli, partitions, tokens, untils, receipts) AS u (m, p, t, e, d)
    WHERE d <> '' AND t = ANY (passed);
    RETURN coalesce(saved, '{}');
END $$;
