-- Reads fields of saved states for query tables. No value makes these functions fail, because that
-- would fail a turn. stores/_columns.py has the same rules for SQLite.
--
-- A field is passed as a text whose first character is its type: s is a string, n a number, b a
-- boolean, t a time as seconds and microseconds, 0 null, and o any other. An absent field is NULL.

-- Return the named top-level fields of a row, which is JSON or MessagePack. It is one function
-- because calls are what costs most time in PL/pgSQL.
CREATE OR REPLACE FUNCTION parti_fields(version int, data bytea, names text[]) RETURNS text[]
LANGUAGE plpgsql STABLE STRICT AS $$
DECLARE
    b bytea := data || ''::bytea;  -- decompresses a large state only once
    wrapped bool := version > 1073741824;  -- an entity with logs: {"logs": ..., "state": bytes}
    fields text[] := '{}';
    missing int := cardinality(names);
    at int; tag int; width int; size int; slot int; items bigint; n bigint;
    slots int[]; nested bool; raw bytea; field text; doc json; item json;
BEGIN
    <<state>> WHILE b <> '' LOOP
        tag := get_byte(b, 0);
        IF tag = 123 THEN
            field := convert_from(b, 'UTF8');
            -- PostgreSQL has neither NUL nor half a surrogate pair.
            IF strpos(field, E'\\u') > 0 THEN
                field := regexp_replace(replace(field, E'\\\\', E'\\u005c'),
                    $r$\\u0000|\\ud[89ab]..(?!\\ud[c-f])|(?<!\\ud[89ab]..)\\ud[c-f]..$r$,
                    $r$\\ufffd$r$, 'gi');
            END IF;
            doc := field;  -- jsonb would refuse the whole state for one huge number
            FOR i IN 1..missing LOOP
                item := doc -> names[i];
                CONTINUE WHEN item ISNULL;
                fields[i] := CASE json_typeof(item) WHEN 'string' THEN 's' || (item #>> '{}')
                    WHEN 'number' THEN 'n' || item::text WHEN 'boolean' THEN 'b' || item::text
                    WHEN 'null' THEN '0' ELSE 'o' END;
            END LOOP;
            EXIT;
        END IF;
        IF tag NOT BETWEEN 128 AND 143 AND tag NOT IN (222, 223) THEN
            RAISE data_exception;
        END IF;
        at := CASE tag WHEN 222 THEN 3 WHEN 223 THEN 5 ELSE 1 END;
        WHILE missing > 0 AND at < length(b) LOOP
            size := get_byte(b, at) - 160;  -- of the field's name
            IF size = 57 THEN
                at := at + 1; size := get_byte(b, at);
            ELSIF size = 58 THEN
                at := at + 2; size := get_byte(b, at - 1) * 256 + get_byte(b, at);
            END IF;
            slots := array_positions(CASE WHEN wrapped THEN '{state}' ELSE names END,
                convert_from(substr(b, at + 2, size), 'UTF8'));
            at := at + 1 + size; items := 1; nested := false;
            WHILE items > 0 LOOP  -- passes one value, with all that it contains
                tag := get_byte(b, at);
                size := CASE WHEN tag < 128 OR tag > 223 THEN 0 WHEN tag < 160 THEN tag & 15
                    WHEN tag < 192 THEN tag & 31 ELSE  -- negative: the width of a length
                    ('{0,0,0,0,-1,-2,-4,-1,-2,-4,4,8,1,2,4,8,1,2,4,8,2,3,5,9,17,-1,-2,-4,-2,-4,-2,-4}'
                        ::int[])[tag - 191] END;
                IF size < 0 THEN
                    width := -size;
                    size := ('x' || lpad(encode(substr(b, at + 2, width), 'hex'), 16, '0'))
                        ::bit(64)::bigint + (tag BETWEEN 199 AND 201)::int;
                    at := at + width;
                END IF;
                IF tag BETWEEN 128 AND 159 OR tag BETWEEN 220 AND 223 THEN  -- a map or a list
                    items := items - 1 + size * CASE WHEN tag < 144 OR tag > 221 THEN 2 ELSE 1 END;
                    at := at + 1; nested := true;
                ELSE
                    items := items - 1; at := at + 1 + size;
                END IF;
            END LOOP;
            CONTINUE WHEN slots = '{}';
            raw := substr(b, at - size + 1, size);
            IF nested THEN
                field := 'o';
            ELSIF wrapped THEN
                b := raw; wrapped := false;
                CONTINUE state;
            ELSIF tag BETWEEN 160 AND 191 OR tag BETWEEN 217 AND 219 THEN
                IF position(E'\\x00' IN raw) > 0 THEN
                    raw := decode(replace(replace(encode(raw, 'escape'), E'\\\\', E'\\134'),
                        E'\\000', E'\\357\\277\\275'), 'escape');
                END IF;
                field := 's' || convert_from(raw, 'UTF8');
            ELSIF tag < 128 THEN
                field := 'n' || tag::text;
            ELSIF size = 0 THEN
                field := CASE WHEN tag > 223 THEN 'n' || (tag - 256)::text WHEN tag = 192 THEN '0'
                    WHEN tag = 194 THEN 'bfalse' WHEN tag = 195 THEN 'btrue' ELSE 'o' END;
            ELSE
                n := ('x' || lpad(right(encode(raw, 'hex'), 16), 16, '0'))::bit(64)::bigint;
                IF tag BETWEEN 204 AND 207 THEN  -- unsigned
                    field := 'n' || CASE WHEN n < 0 THEN n + 18446744073709551616 ELSE n END::text;
                ELSIF tag BETWEEN 208 AND 211 THEN  -- signed
                    field := 'n' || ((n << (64 - 8 * size)) >> (64 - 8 * size))::text;
                ELSIF tag = 214 THEN  -- the three widths of a time
                    field := concat('t', n & 4294967295, ' 0');
                ELSIF tag = 215 THEN
                    field := concat('t', n & 17179869183, ' ', ((n >> 34) & 1073741823) / 1000);
                ELSIF tag = 199 THEN
                    field := concat('t', n, ' ',
                        ('x' || encode(substr(raw, 2, 4), 'hex'))::bit(32)::int / 1000);
                ELSIF tag = 203 AND (n >> 52) & 2047 < 2047 THEN  -- a finite float
                    width := (n >> 52) & 2047;
                    field := 'n' || (CASE WHEN n < 0 THEN -1 ELSE 1 END
                        * ((n & 4503599627370495) + (least(width, 1)::bigint << 52))
                        * 2::float8 ^ (greatest(width, 1) - 1075))::text;
                ELSE
                    field := 'o';
                END IF;
            END IF;
            FOREACH slot IN ARRAY slots LOOP
                fields[slot] := field; missing := missing - 1;
            END LOOP;
        END LOOP;
        EXIT;
    END LOOP;
    RETURN fields;
EXCEPTION WHEN data_exception OR program_limit_exceeded THEN  -- damaged, or encrypted by a store
    RETURN array_fill('o'::text, ARRAY[cardinality(names)]);
END $$;

-- Return the value of a map's entry as a state, given where it begins in JSON and in MessagePack. A
-- value without fields becomes the field "value".
CREATE OR REPLACE FUNCTION parti_entry(json_at int, packed_at int, data bytea) RETURNS bytea
LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE WHEN substr(data, 1, 1) = '{' THEN
        CASE WHEN substr(data, json_at, 1) = '{' THEN substr(data, json_at, length(data) - json_at)
        ELSE '{"value":'::bytea || substr(data, json_at) END
    WHEN encode(substr(data, packed_at, 1), 'hex') ~ '^(?:8|d[ef])' THEN substr(data, packed_at)
    ELSE decode('81a5', 'hex') || 'value'::bytea || substr(data, packed_at) END $$;

CREATE OR REPLACE FUNCTION parti_text(field text) RETURNS text LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE WHEN field LIKE 's%' THEN substr(field, 2) END $$;

CREATE OR REPLACE FUNCTION parti_bool(field text) RETURNS bool LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE field WHEN 'btrue' THEN true WHEN 'bfalse' THEN false END $$;

CREATE OR REPLACE FUNCTION parti_number(field text) RETURNS numeric LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE WHEN octet_length(field) > 1025
        OR field !~ '^[ns]-?[0-9]+(?:[.][0-9]+)?(?:[eE][-+]?[0-9]{1,3})?$' THEN NULL
        WHEN abs(substr(field, 2)::numeric) <= 1.7976931348623157e308
        THEN substr(field, 2)::numeric END $$;

-- A date, or a time without a zone, counts as UTC.
CREATE OR REPLACE FUNCTION parti_time(field text) RETURNS timestamptz
LANGUAGE plpgsql STABLE STRICT AS $$
DECLARE
    value text := substr(field, 2);
    at timestamptz;
BEGIN
    IF field LIKE 't%' THEN
        at := to_timestamp(split_part(value, ' ', 1)::bigint)
            + split_part(value, ' ', 2)::int * interval '1 us';
    ELSIF field ~ ('^s[0-9]{4}-[0-9]{2}-[0-9]{2}(?:[T ](?:[01][0-9]|2[0-3]):[0-5][0-9]'
        '(?::[0-5][0-9](?:[.][0-9]{1,9})?)?(?:Z|[-+](?:0[0-9]|1[0-5])(?::?[0-5][0-9])?)?)?$')
    THEN
        IF substr(value, 20, 8) ~ '^[.][0-9]{7}' THEN  -- drop nanoseconds instead of rounding
            value := left(value, 26) || ltrim(substr(value, 27), '0123456789');
        END IF;
        at := CASE WHEN substr(value, 11) ~ '[-+Z]' THEN value::timestamptz
            ELSE timezone('UTC', value::timestamp) END;
    END IF;
    RETURN CASE WHEN at >= '0001-01-01 00:00Z' AND at < '10000-01-01 00:00Z' THEN at END;
EXCEPTION WHEN data_exception THEN
    RETURN NULL;
END $$;

-- A time has no date, because that depends on a zone which may not be saved.
CREATE OR REPLACE FUNCTION parti_date(field text) RETURNS date LANGUAGE plpgsql STABLE STRICT AS $$
BEGIN
    RETURN CASE WHEN field ~ '^s[0-9]{4}-[0-9]{2}-[0-9]{2}$' THEN substr(field, 2)::date END;
EXCEPTION WHEN data_exception THEN
    RETURN NULL;
END $$;
