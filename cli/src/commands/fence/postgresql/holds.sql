
-- The fence of a lease is a sequence with its newest token. No snapshot hides a change of a sequence, and no
-- transaction keeps it locked. The fence is open for that token while is_called is true, and otherwise for none.
-- Advisory locks have the fence as their second key, and one of these as their first:
--   1952804465 marks a transaction that has written
--   1952804466 is held while the token changes
--   1952804467 marks a transaction that has called begin_hold
CALL tenure.define('tenure.fence_name(text)', $routine$
CREATE OR REPLACE FUNCTION tenure.fence_name(lease text) RETURNS text LANGUAGE sql STABLE
    RETURN 'tenure.fence_' || left(encode(sha256(convert_to(lease, 'UTF8')), 'hex'), 32)
$routine$);

-- Warns also a session that has turned warnings off.
CALL tenure.define('tenure.warn(text, text)', $routine$
CREATE OR REPLACE PROCEDURE tenure.warn(message text, hint text)
LANGUAGE plpgsql SET client_min_messages = warning AS $$
BEGIN
    RAISE WARNING USING MESSAGE = message, HINT = hint;
END $$ $routine$);

CALL tenure.define('tenure.refuse(text, text)', $routine$
CREATE OR REPLACE PROCEDURE tenure.refuse(lease text, token text)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RAISE 'the lease % admits %, and this session has %', lease,
        coalesce('the token ' || pg_sequence_last_value(tenure.fence_name(lease)::regclass), 'no token yet'),
        coalesce(nullif(token, ''), 'none')
        USING ERRCODE = 'TN001', HINT = format('An earlier holder must stop. A new one calls'
            ' tenure.begin_hold(lease, token), and sets tenure.token in each session. Only if the fence is above'
            ' every token of the lease, CALL tenure.reset(%L, TOKEN) with that of the present holder.', lease);
END $$ $routine$);

-- Returns the fence of a lease, or fails if the caller cannot set it to this token.
CALL tenure.define('tenure.fence_to_set(text, bigint)', $routine$
CREATE OR REPLACE FUNCTION tenure.fence_to_set(lease text, token bigint) RETURNS regclass
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    fence regclass := to_regclass(tenure.fence_name(lease));
BEGIN
    IF fence IS NULL THEN
        RAISE 'the lease % protects no table of this database', lease
            USING HINT = 'Write it as NAMESPACE/NAME, and run the output of tenure fence postgresql first.';
    ELSIF token IS NULL OR token NOT BETWEEN 1 AND 9007199254740991 THEN
        RAISE '% is no token', token USING HINT = 'Pass the token of the grant, such as $TENURE_TOKEN.';
    ELSIF NOT has_sequence_privilege(fence, 'UPDATE') THEN
        RAISE insufficient_privilege USING MESSAGE = format('%I may not begin holds of %s', current_user, lease),
            HINT = format('Name it with --writer, or GRANT UPDATE ON SEQUENCE %s TO %I;', fence, current_user);
    END IF;
    RETURN fence;
END $$ $routine$);

-- Raises the token, or opens the fence for it. Tells whether the fence is open.
CALL tenure.define('tenure.advance(text, bigint, boolean)', $routine$
CREATE OR REPLACE FUNCTION tenure.advance(lease text, token bigint, opens boolean) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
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
END $$ $routine$);

-- Closes the fence, ends the sessions whose open transactions have passed it, and opens it for the new token.
-- Tells whether there were any. PostgreSQL would warn of each session that has ended by itself meanwhile.
CALL tenure.define('tenure.take_over(text, bigint)', $routine$
CREATE OR REPLACE FUNCTION tenure.take_over(lease text, token bigint) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = error AS $$
DECLARE
    fence regclass := tenure.fence_name(lease);
    deadline timestamptz := clock_timestamp() + interval '10 seconds';
    writers int[];
    -- These have only called begin_hold. They can block the new holder but cannot write, so they may be spared.
    readers int[];
    spared int[] := '{}';
    process int;
    has_found_any boolean := false;
BEGIN
    PERFORM tenure.advance(lease, token, false);
    LOOP
        SELECT array_agg(pid) FILTER (WHERE classid = 1952804465),
            array_agg(pid) FILTER (WHERE classid = 1952804467 AND pid IS NOT NULL AND pid <> ALL (spared)
                AND clock_timestamp() < deadline)
            INTO writers, readers FROM pg_locks
            WHERE locktype = 'advisory' AND (objid, objsubid) = (fence::oid, 2)
            AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
            AND pid IS DISTINCT FROM pg_backend_pid();
        -- If the fence is still closed after those lists, nobody in them has this token or a later one.
        EXIT WHEN tenure.advance(lease, token, writers IS NULL AND readers IS NULL);
        has_found_any := true;
        IF writers IS NOT NULL AND clock_timestamp() > deadline THEN
            RAISE 'transactions of an earlier holder of % do not end; their processes are %', lease, writers
                USING HINT = 'NULL stands for one in pg_prepared_xacts. End them, and call this again.';
        END IF;
        FOREACH process IN ARRAY writers || readers LOOP
            DECLARE
                advice text := format('GRANT pg_signal_backend TO %I; Only a superuser can end the session of a'
                    ' superuser.', current_user);
                problem text := format('%I may not end the process %s, an earlier holder of %s', current_user,
                    process, lease);
            BEGIN
                PERFORM pg_terminate_backend(process);
            EXCEPTION WHEN insufficient_privilege THEN
                IF process = ANY (writers) THEN
                    RAISE insufficient_privilege USING MESSAGE = problem, HINT = advice;
                END IF;
                CALL tenure.warn(problem || ', which cannot write but may keep locks', advice);
                spared := spared || process;
            END;
        END LOOP;
        PERFORM pg_sleep(0.01);
    END LOOP;
    RETURN has_found_any;
END $$ $routine$);

-- Makes the token the only one that can write, and looks after the tables. A holder may call it in each transaction.
CALL tenure.define('tenure.begin_hold(text, bigint)', $routine$
CREATE OR REPLACE PROCEDURE tenure.begin_hold(lease text, token bigint)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    fence regclass := tenure.fence_to_set(lease, token);
    is_new boolean := pg_sequence_last_value(fence) IS DISTINCT FROM token;
    -- This call is the whole transaction.
    stands_alone boolean := statement_timestamp() = transaction_timestamp() AND current_query()
        ~* '^[[:space:]]*(SET [^;]*;[[:space:]]*)?CALL[[:space:]]+tenure[.](begin_hold|reset)[^;]*;?[[:space:]]*$';
    has_waited boolean;
BEGIN
    IF is_new THEN
        has_waited := tenure.take_over(lease, token);
        -- The snapshot is older than the fence. It can hide rows from the work, and a swapped table from the repair.
        IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable')
            AND (has_waited OR NOT stands_alone)
        THEN
            CALL tenure.warn(
                format('the snapshot of this transaction may miss the last commits of an earlier holder of %s', lease),
                'Commit the first tenure.begin_hold of a hold in a transaction of its own, under READ COMMITTED.');
        END IF;
    END IF;
    -- The mark comes after the fence has opened, or another session of this holder would end this one. It comes before
    -- the last look at the fence, so that a successor either sees the mark or is seen here.
    PERFORM pg_advisory_xact_lock_shared(1952804467, fence::oid::int);
    IF pg_sequence_last_value(fence) IS DISTINCT FROM token THEN
        CALL tenure.refuse(lease, token::text);
    END IF;
    CALL tenure.repair(lease, is_new,
        stands_alone OR current_setting('tenure.repair', true) IS NOT DISTINCT FROM 'all');
END $$ $routine$);

-- Begins a hold even if the fence is above its token. Earlier tokens stay shut out, unlike with a fence of 0.
CALL tenure.define('tenure.reset(text, bigint)', $routine$
CREATE OR REPLACE PROCEDURE tenure.reset(lease text, token bigint)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    fence regclass := tenure.fence_to_set(lease, token);
BEGIN
    BEGIN
        PERFORM pg_advisory_xact_lock(1952804466, fence::oid::int);
        EXECUTE format('SELECT setval($1, $2, false) FROM %s WHERE last_value > $2', fence) USING fence, token;
        RAISE SQLSTATE 'TN002';
    EXCEPTION WHEN SQLSTATE 'TN002' THEN
        -- That has freed the lock, as in tenure.advance.
    END;
    CALL tenure.begin_hold(lease, token);
END $$ $routine$);
