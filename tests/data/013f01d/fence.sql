-- Makes tables refuse the writes of earlier holders of a lease. It needs PostgreSQL 14, and may be run again.
BEGIN;
SET LOCAL client_encoding = 'UTF8';
SET LOCAL client_min_messages = warning;
SET LOCAL lock_timeout = '10s';
CREATE SCHEMA IF NOT EXISTS tenure;
GRANT USAGE ON SCHEMA tenure TO PUBLIC;

-- The fence of a lease is a sequence with its newest token. No snapshot hides a change of a sequence, and no
-- transaction keeps it locked. The fence is open for that token while is_called is true, and otherwise for none.
CREATE OR REPLACE FUNCTION tenure.fence_name(lease text) RETURNS text LANGUAGE sql STABLE
    RETURN 'tenure.fence_' || left(encode(sha256(convert_to(lease, 'UTF8')), 'hex'), 32);

CREATE OR REPLACE PROCEDURE tenure.refuse(lease text, token text) LANGUAGE plpgsql AS $$
BEGIN
    RAISE 'the lease % admits %, and this session has %', lease,
        coalesce('the token ' || pg_sequence_last_value(tenure.fence_name(lease)::regclass), 'no token yet'),
        coalesce(nullif(token, ''), 'none')
        USING ERRCODE = 'TN001', HINT = 'An earlier holder must stop. A new one calls tenure.begin_hold(lease, token),'
            ' and sets tenure.token in each session.';
END $$;

-- Raises the token, or opens the fence for it. Tells whether the fence is open.
CREATE OR REPLACE FUNCTION tenure.advance(lease text, token bigint, opens boolean) RETURNS boolean
LANGUAGE plpgsql AS $$
DECLARE
    fence regclass := tenure.fence_name(lease);
    seen bigint;
    was_open boolean;
BEGIN
    PERFORM pg_advisory_xact_lock(1952804466, fence::oid::int);
    EXECUTE format('SELECT last_value, is_called FROM %s', fence) INTO seen, was_open;
    IF token < seen THEN
        CALL tenure.refuse(lease, token::text);
    END IF;
    opens := opens OR (token = seen AND was_open);
    PERFORM setval(fence, token, opens);
    -- This frees the lock, so that a caller who is frozen before its commit holds up nobody. The value stays.
    RAISE SQLSTATE 'TN002';
EXCEPTION WHEN SQLSTATE 'TN002' THEN
    RETURN opens;
END $$;

-- Closes the fence, ends the sessions whose open transactions have passed it, and opens it for the new token.
CREATE OR REPLACE PROCEDURE tenure.begin_hold(lease text, token bigint) LANGUAGE plpgsql AS $$
DECLARE
    fence regclass := to_regclass(tenure.fence_name(lease));
    deadline timestamptz := clock_timestamp() + interval '10 seconds';
    writers int[];
BEGIN
    IF fence IS NULL THEN
        RAISE 'the lease % protects no table of this database', lease
            USING HINT = 'Write it as NAMESPACE/NAME, and run the output of tenure fence postgresql first.';
    ELSIF token IS NULL OR token NOT BETWEEN 1 AND 9007199254740991 THEN
        RAISE '% is no token', token USING HINT = 'Pass the token of the grant, such as $TENURE_TOKEN.';
    END IF;
    PERFORM tenure.advance(lease, token, false);
    LOOP
        SELECT array_agg(pid) INTO writers FROM pg_locks
            WHERE locktype = 'advisory' AND (classid, objid, objsubid) = (1952804465, fence::oid, 2)
            AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
            AND pid IS DISTINCT FROM pg_backend_pid();
        -- If the fence is still closed after that list, no writer in it has this token or a later one.
        EXIT WHEN tenure.advance(lease, token, writers IS NULL);
        IF clock_timestamp() > deadline THEN
            RAISE 'transactions of an earlier holder of % do not end; their processes are %', lease, writers
                USING HINT = 'NULL stands for one in pg_prepared_xacts. End them, and call this again.';
        END IF;
        PERFORM pg_terminate_backend(pid) FROM unnest(writers) pid;
        PERFORM pg_sleep(0.01);
    END LOOP;
END $$;

CREATE OR REPLACE PROCEDURE tenure.protect(lease text, tables regclass[], writers regrole[]) LANGUAGE plpgsql AS $$
DECLARE
    fence text := tenure.fence_name(lease);
    target regclass;
    writer regrole;
BEGIN
    EXECUTE format('CREATE SEQUENCE IF NOT EXISTS %s MINVALUE 0', fence);
    EXECUTE format('COMMENT ON SEQUENCE %s IS %L', fence, lease);
    EXECUTE format('GRANT SELECT ON SEQUENCE %s TO PUBLIC', fence);
    FOREACH writer IN ARRAY writers LOOP
        EXECUTE format('GRANT UPDATE ON SEQUENCE %s TO %s', fence, writer);
    END LOOP;
    -- This runs for each statement, so it is one expression and no query. The lock only marks the transaction.
    EXECUTE format('CREATE OR REPLACE FUNCTION %s() RETURNS trigger LANGUAGE plpgsql AS %L', fence, format($body$
        BEGIN
            IF (CASE WHEN pg_try_advisory_xact_lock_shared(1952804465, %1$L::regclass::oid::int)
                THEN pg_sequence_last_value(%1$L)::text = current_setting('tenure.token', true) END) THEN
                RETURN NEW;
            END IF;
            CALL tenure.refuse(%2$L, current_setting('tenure.token', true));
        END $body$, fence, lease));
    -- A statement fires only the triggers of the table that it names, so partitions and parents need their own.
    WITH RECURSIVE tree (id) AS (
        SELECT unnest(tables) UNION SELECT inhrelid::regclass FROM pg_inherits JOIN tree ON inhparent = id
    ) SELECT array_agg(id) INTO tables FROM tree;
    SELECT inhparent INTO target FROM pg_inherits WHERE inhrelid = ANY (tables) AND inhparent <> ALL (tables);
    IF FOUND THEN
        RAISE 'writes to % would go around the fence', target USING HINT = 'Name that table, too.';
    END IF;
    FOREACH target IN ARRAY tables LOOP
        IF EXISTS (SELECT FROM pg_trigger WHERE tgrelid = target AND tgname = 'tenure_fence' AND tgfoid <> fence::regproc)
        THEN
            RAISE 'another lease protects %', target USING HINT = 'To change that, drop its trigger tenure_fence.';
        END IF;
        EXECUTE format('CREATE OR REPLACE TRIGGER tenure_fence BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON %s'
            ' FOR EACH STATEMENT EXECUTE FUNCTION %s()', target, fence);
    END LOOP;
END $$;

CALL tenure.protect(E'default/import', ARRAY[E'orders']::regclass[], ARRAY[]::regrole[]);
COMMIT;
