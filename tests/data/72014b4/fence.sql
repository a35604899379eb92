-- Makes tables refuse the writes of earlier holders of a lease. It needs PostgreSQL 14, and may be run again.
-- Every routine runs with the rights of its caller.
BEGIN;
SET LOCAL client_encoding = 'UTF8';
SET LOCAL client_min_messages = warning;
SET LOCAL lock_timeout = '10s';

DO $$
DECLARE
    callers_path text := pg_catalog.current_setting('search_path');
BEGIN
    SET LOCAL search_path = pg_catalog, pg_temp;
    -- Two runs at once would both create what is missing. No fence has the key 0.
    PERFORM pg_advisory_xact_lock(1952804466, 0);
    IF NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = 'tenure') THEN
        IF NOT has_database_privilege(current_database(), 'CREATE') THEN
            RAISE insufficient_privilege USING MESSAGE = format('%I may not create the schema tenure', current_user),
                HINT = format('Let an administrator run CREATE SCHEMA tenure AUTHORIZATION %1$I;'
                    ' or GRANT CREATE ON DATABASE %2$I TO %1$I;', current_user, current_database());
        END IF;
        CREATE SCHEMA tenure;
    END IF;
    IF NOT (has_schema_privilege('tenure', 'USAGE') AND has_schema_privilege('tenure', 'CREATE')) THEN
        RAISE insufficient_privilege USING MESSAGE = format('%I may not add to the schema tenure', current_user),
            HINT = format('Let its owner run GRANT USAGE, CREATE ON SCHEMA tenure TO %I;', current_user);
    END IF;
    IF has_schema_privilege('tenure', 'USAGE WITH GRANT OPTION') THEN
        GRANT USAGE ON SCHEMA tenure TO PUBLIC;
    ELSIF NOT has_schema_privilege('public', 'tenure', 'USAGE') THEN
        RAISE WARNING 'only roles that may use the schema tenure can write to a protected table'
            USING HINT = 'Let its owner run GRANT USAGE ON SCHEMA tenure TO PUBLIC;';
    END IF;
    -- The last lines look up the names of the tables.
    PERFORM set_config('search_path', callers_path, true);
END $$;

-- All roles of a database share the routines, but only the one that made a routine can replace it. So this defines a
-- routine where it may, and otherwise uses the one that is there. It exists only until the routines are defined.
CREATE PROCEDURE tenure.define(signature text, definition text)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    present pg_proc;
BEGIN
    SELECT * INTO present FROM pg_proc WHERE oid = to_regprocedure(signature);
    IF NOT FOUND OR pg_has_role(present.proowner, 'USAGE') THEN
        EXECUTE definition;
        EXECUTE format('GRANT EXECUTE ON ROUTINE %s TO PUBLIC', signature);
    ELSIF NOT has_function_privilege(present.oid, 'EXECUTE') THEN
        RAISE insufficient_privilege USING MESSAGE = format('%I may not run %s', current_user, signature),
            HINT = format('Let %s run GRANT EXECUTE ON ALL ROUTINES IN SCHEMA tenure TO PUBLIC;',
                present.proowner::regrole);
    ELSIF strpos(definition, present.prosrc) = 0 THEN
        RAISE WARNING '% stays as another version of Tenure made it, because it belongs to %',
            signature, present.proowner::regrole
            USING HINT = 'Let that role or a superuser run tenure fence postgresql of the newer version. The'
                ' begin_hold of 0.1.3 neither repairs nor reports a table that has lost its protection.';
    END IF;
END $$;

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

-- A trigger goes away with its table, so the name of each protected table is recorded. A record is a function that does
-- nothing, and whose body is a comment with [lease, schema, table] in JSON. Unlike a row in a shared table, it has its
-- own owner, comes with every dump that has the triggers, and is left alone by restores of data and by publications.
-- Partitions and children have no record, so they can come and go.
CALL tenure.define('tenure.record_prefix(text)', $routine$
CREATE OR REPLACE FUNCTION tenure.record_prefix(lease text) RETURNS text LANGUAGE sql STABLE
    RETURN 'table_' || left(encode(sha256(convert_to(lease, 'UTF8')), 'hex'), 32) || '_'
$routine$);

DO $$
BEGIN
    IF pg_catalog.to_regclass('tenure.records') IS NULL THEN
        CREATE VIEW tenure.records AS
            SELECT proname AS record, entry ->> 0 AS lease, (entry ->> 1)::name AS schema, (entry ->> 2)::name AS name
            FROM pg_catalog.pg_proc, LATERAL (SELECT pg_catalog.substr(prosrc, 4)::json AS entry) body
            WHERE pronamespace = 'tenure'::regnamespace AND proname LIKE 'table!_%' ESCAPE '!' AND prosrc LIKE '-- [%';
    END IF;
    IF pg_catalog.has_table_privilege('tenure.records', 'SELECT WITH GRANT OPTION') THEN
        GRANT SELECT ON tenure.records TO PUBLIC;
    END IF;
END $$;

CALL tenure.define('tenure.remember(text, regclass)', $routine$
CREATE OR REPLACE PROCEDURE tenure.remember(lease text, target regclass)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    entry text;
    owner regrole;
    routine text;
BEGIN
    SELECT json_build_array(lease, nspname, relname), relowner INTO entry, owner
        FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
        WHERE pg_class.oid = target AND NOT EXISTS (SELECT FROM pg_inherits WHERE inhrelid = target);
    routine := 'tenure.' || tenure.record_prefix(lease) || left(encode(sha256(convert_to(entry, 'UTF8')), 'hex'), 24);
    IF FOUND AND to_regproc(routine) IS NULL THEN
        EXECUTE format('CREATE FUNCTION %s() RETURNS void LANGUAGE sql AS %L', routine, '-- ' || entry);
        BEGIN
            EXECUTE format('ALTER FUNCTION %s() OWNER TO %s', routine, owner);
        EXCEPTION WHEN insufficient_privilege THEN
            -- The record stays with the caller, who is then the one to end the protection.
        END;
    END IF;
END $$ $routine$);

-- Lists what a lease should protect: the recorded names, the tables that have its trigger, and all that inherit from
-- those. A statement fires only the triggers of the table that it names, so partitions and parents need their own.
-- Each begin_hold runs this, so it is planned once. The statistics of the catalog can be far off, so each lookup is
-- a subquery that the planner cannot turn into a join, which is what OFFSET 0 is for.
CALL tenure.define('tenure.survey(text, int)', $routine$
CREATE OR REPLACE FUNCTION tenure.survey(lease text, at_most int DEFAULT NULL)
RETURNS TABLE (id regclass, table_name text, state text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan SET jit = off
SET enable_seqscan = off AS $$
DECLARE
    guard oid := to_regproc(tenure.fence_name(lease));
    first_record name := tenure.record_prefix(lease);
    last_record name := first_record || 'g';
BEGIN
    RETURN QUERY WITH RECURSIVE recorded AS (
        SELECT schema, name, (
            SELECT pg_class.oid FROM pg_class
            WHERE relname = name AND relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = schema)
        ) AS relation FROM tenure.records WHERE record BETWEEN first_record AND last_record
    ), tree (relation) AS (
        SELECT relation FROM recorded WHERE relation IS NOT NULL
        UNION ALL SELECT (SELECT tgrelid FROM pg_trigger WHERE oid = objid) FROM pg_depend
            WHERE (refclassid, refobjid, classid) = ('pg_proc'::regclass, guard, 'pg_trigger'::regclass)
        UNION SELECT inhrelid FROM tree,
            LATERAL (SELECT inhrelid FROM pg_inherits WHERE inhparent = relation OFFSET 0) children
    )
    SELECT relation::regclass, relation::regclass::text, CASE
        WHEN relkind NOT IN ('r', 'p', 'f') THEN 'not a table'
        WHEN tgfoid IS NULL THEN 'no trigger'
        WHEN tgfoid IS DISTINCT FROM guard THEN 'another lease'
        WHEN tgenabled IN ('D', 'R') THEN 'disabled'
        WHEN tgenabled = 'O' THEN 'not always'
        WHEN EXISTS (
            SELECT FROM pg_inherits WHERE inhrelid = relation
            AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = inhparent AND tgfoid = guard OFFSET 0) OFFSET 0
        ) THEN 'open parent'
        -- 62 means before each INSERT, UPDATE, DELETE and TRUNCATE, and 30 the same without the last.
        WHEN tgtype = 62 THEN 'protected'
        WHEN tgtype = 30 AND relkind = 'f' AND current_setting('server_version_num')::int < 160000
            THEN 'except truncate'
        ELSE 'disabled' END
    FROM (TABLE tree LIMIT at_most) tables
    JOIN LATERAL (SELECT relkind FROM pg_class WHERE oid = relation OFFSET 0) class ON true
    LEFT JOIN LATERAL (
        SELECT tgfoid, tgenabled, tgtype FROM pg_trigger WHERE tgrelid = relation AND tgname = 'tenure_fence' OFFSET 0
    ) trigger ON true
    UNION ALL SELECT NULL, format('%I.%I', schema, name), 'missing' FROM recorded WHERE relation IS NULL;
END $$ $routine$);

-- A lease of 0.1.3 has no records, but is named in the comment on its fence.
CALL tenure.define('tenure.leases()', $routine$
CREATE OR REPLACE FUNCTION tenure.leases() RETURNS TABLE (lease text, token bigint)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT lease, (SELECT pg_sequence_last_value(fence) WHERE has_sequence_privilege(fence, 'SELECT')) FROM (
        SELECT lease FROM tenure.records
        UNION SELECT obj_description(oid, 'pg_class') FROM pg_class
            WHERE relnamespace = 'tenure'::regnamespace AND relkind = 'S'
    ) named, to_regclass(tenure.fence_name(lease)) fence WHERE lease IS NOT NULL
$$ $routine$);

DO $$
BEGIN
    IF pg_catalog.to_regclass('tenure.protected') IS NULL THEN
        CREATE VIEW tenure.protected AS
            SELECT lease, table_name, token, coalesce(state, 'no table') AS state
            FROM tenure.leases() LEFT JOIN tenure.survey(lease) ON true ORDER BY lease, table_name;
    END IF;
    IF pg_catalog.has_table_privilege('tenure.protected', 'SELECT WITH GRANT OPTION') THEN
        GRANT SELECT ON tenure.protected TO PUBLIC;
    END IF;
END $$;

-- Defines the function that the triggers of a lease call. Tells whether it is now that of this version, which it is not
-- if another role made it with another one.
CALL tenure.define('tenure.define_guard(text)', $routine$
CREATE OR REPLACE FUNCTION tenure.define_guard(lease text) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    fence text := tenure.fence_name(lease);
    -- This runs for each statement, so a holder passes with one expression and no query. The lock only marks the
    -- transaction. Programs that replicate have no token, and must go on as they would without ENABLE ALWAYS. They are
    -- not marked, or the next holder would end them.
    body text := format($body$
        BEGIN
            IF (CASE WHEN coalesce(pg_catalog.current_setting('tenure.token', true), '') = '' THEN false
                WHEN pg_catalog.pg_try_advisory_xact_lock_shared(1952804465, %1$L::regclass::oid::int)
                THEN pg_catalog.pg_sequence_last_value(%1$L)::text = pg_catalog.current_setting('tenure.token', true)
            END) THEN
                RETURN NEW;
            END IF;
            IF pg_catalog.current_setting('session_replication_role') <> 'replica'
                OR pg_catalog.current_setting('tenure.token', true) <> '' THEN
                CALL tenure.refuse(%2$L, pg_catalog.current_setting('tenure.token', true));
            ELSIF NOT EXISTS (SELECT FROM pg_catalog.pg_stat_subscription WHERE pid = pg_catalog.pg_backend_pid()) THEN
                CALL tenure.warn(
                    pg_catalog.format('this write to %%s goes around the fence of %%s', TG_RELID::regclass, %2$L),
                    'A session with session_replication_role = replica is checked only if it sets tenure.token.');
            END IF;
            RETURN NEW;
        END $body$, fence, lease);
BEGIN
    IF NOT EXISTS (SELECT FROM pg_proc WHERE oid = to_regproc(fence) AND prosrc = body) THEN
        EXECUTE format('CREATE OR REPLACE FUNCTION %s() RETURNS trigger LANGUAGE plpgsql AS %L', fence, body);
        EXECUTE format('GRANT EXECUTE ON FUNCTION %s() TO PUBLIC', fence);
    END IF;
    RETURN true;
EXCEPTION WHEN insufficient_privilege THEN
    RETURN false;
END $$ $routine$);

-- Gives one table the trigger of a lease, and locks it only if something has to change.
CALL tenure.define('tenure.arm(text, regclass)', $routine$
CREATE OR REPLACE PROCEDURE tenure.arm(lease text, target regclass)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    guard text := tenure.fence_name(lease);
    -- The function of 0.1.3 would refuse subscriptions if it fired always.
    may_fire_always boolean := tenure.define_guard(lease);
    relation pg_class;
    present pg_trigger;
    sees_truncate boolean;
BEGIN
    SELECT * INTO STRICT relation FROM pg_class WHERE oid = target;
    SELECT * INTO present FROM pg_trigger WHERE tgrelid = target AND tgname = 'tenure_fence';
    sees_truncate := relation.relkind <> 'f' OR current_setting('server_version_num')::int >= 160000;
    IF present.tgfoid <> guard::regproc THEN
        RAISE 'another lease protects %', quote_ident(relation.relname)
            USING HINT = format('To change that, CALL tenure.unprotect(%L); or drop its trigger tenure_fence.', target);
    END IF;
    IF present.oid IS NULL OR present.tgenabled IN ('D', 'R')
        OR present.tgtype <> (CASE WHEN sees_truncate THEN 62 ELSE 30 END)
    THEN
        IF NOT has_table_privilege(target, 'TRIGGER') THEN
            RAISE insufficient_privilege USING MESSAGE = format('%I may not add a trigger to %s', current_user, target),
                HINT = format('Run this as %s, or GRANT TRIGGER ON %s TO %I;', relation.relowner::regrole, target,
                    current_user);
        END IF;
        -- Without OR REPLACE, this cannot overwrite a trigger that another lease has added meanwhile.
        EXECUTE format('CREATE %s TRIGGER tenure_fence BEFORE INSERT OR UPDATE OR DELETE %s ON %s'
            ' FOR EACH STATEMENT EXECUTE FUNCTION %s()', CASE WHEN present.oid IS NOT NULL THEN 'OR REPLACE' END,
            CASE WHEN sees_truncate THEN 'OR TRUNCATE' END, target, guard);
        present.tgenabled := 'O';
        IF NOT sees_truncate THEN
            CALL tenure.warn(format('the lease %s does not protect the foreign table %s from TRUNCATE', lease, target),
                'That needs PostgreSQL 16. Writes on the server that stores the table are not checked either.');
        END IF;
    END IF;
    IF present.tgenabled <> 'A' AND may_fire_always AND pg_has_role(relation.relowner, 'USAGE') THEN
        BEGIN
            EXECUTE format('ALTER TABLE ONLY %s ENABLE ALWAYS TRIGGER tenure_fence', target);
        EXCEPTION WHEN object_in_use THEN
            -- A deferred constraint of the table is pending. The trigger stays, and a later call completes it.
        END;
    END IF;
END $$ $routine$);

-- A repair locks its table until the commit, so work that follows in the same transaction could deadlock with another
-- session of the holder. This tells whether a repair is worth that, or adds no lock. The scope is one of:
--   all     the caller commits at once
--   tables  whole tables are repaired, but no partitions, whose parent still has the fence
--   locked  only what this transaction has made or locked is repaired
CALL tenure.define('tenure.may_lock(regclass, text)', $routine$
CREATE OR REPLACE FUNCTION tenure.may_lock(target regclass, scope text) RETURNS boolean
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT scope = 'all' OR (scope = 'tables' AND NOT EXISTS (SELECT FROM pg_inherits WHERE inhrelid = target))
        OR EXISTS (SELECT FROM pg_locks WHERE pid = pg_backend_pid() AND relation = target
            AND mode IN ('ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock'))
$$ $routine$);

-- Records and arms those tables of a lease that are in one of these states, as far as it can. It never fails, and waits
-- at most once for long. Returns each table that it has tried with its former state, and the error if there was one.
CALL tenure.define('tenure.try_to_arm(text, text[], text, boolean)', $routine$
CREATE OR REPLACE FUNCTION tenure.try_to_arm(lease text, states text[], scope text, patient boolean)
RETURNS TABLE (id regclass, former_state text, failure text)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '10ms' AS $$
DECLARE
    -- A statement_timeout must not run out, because it cannot be caught. This is NULL without one.
    statement_limit interval := nullif(current_setting('statement_timeout')::interval, '0');
    lock_timeouts int := 0;
BEGIN
    IF patient THEN
        -- An autovacuum gives way after a second.
        PERFORM set_config('lock_timeout',
            least(2000, ceil(extract(epoch FROM statement_limit / 4) * 1000))::text, true);
    END IF;
    FOR id, former_state IN SELECT found.id, state FROM tenure.survey(lease) found WHERE state = ANY (states) LOOP
        EXIT WHEN lock_timeouts = 10 OR clock_timestamp() > statement_timestamp() + statement_limit / 2;
        -- A trigger that still fires is not worth a lock that would block the holder's other connections.
        CONTINUE WHEN NOT tenure.may_lock(id,
            CASE WHEN scope = 'tables' AND former_state = 'not always' THEN 'locked' ELSE scope END);
        failure := NULL;
        BEGIN
            -- A table that 0.1.3 has protected has no record yet.
            IF pg_has_role((SELECT relowner FROM pg_class WHERE oid = id), 'USAGE')
                AND has_schema_privilege('tenure', 'CREATE')
            THEN
                CALL tenure.remember(lease, id);
            END IF;
        EXCEPTION WHEN OTHERS THEN
            failure := SQLERRM;
        END;
        BEGIN
            -- Without its record the table keeps its state, so that the next call tries both again.
            IF failure IS NULL THEN
                CALL tenure.arm(lease, id);
            END IF;
        EXCEPTION WHEN OTHERS THEN
            failure := SQLERRM;
            lock_timeouts := lock_timeouts + (SQLSTATE = '55P03')::int;
        END;
        IF failure IS NOT NULL THEN
            PERFORM set_config('lock_timeout', '10ms', true);
        END IF;
        RETURN NEXT;
    END LOOP;
END $$ $routine$);

-- Protects again what has lost its protection, and warns of that and of all that stays open. A holder may repeat
-- this at the start of each transaction. Such a call looks only at the first tables, which are the recorded ones, so
-- that it is cheap with any number of partitions. It also waits only briefly, because other writers queue behind it.
CALL tenure.define('tenure.repair(text, boolean, boolean)', $routine$
CREATE OR REPLACE PROCEDURE tenure.repair(lease text, is_first boolean, commits_at_once boolean)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    sound text[] := ARRAY['protected', 'except truncate'];
    at_most int := CASE WHEN NOT (is_first OR commits_at_once) AND pg_current_xact_id_if_assigned() IS NULL THEN 20 END;
    all_sound boolean := (SELECT bool_and(state = ANY (sound)) FROM tenure.survey(lease, at_most));
    scope text := CASE WHEN commits_at_once THEN 'all' WHEN is_first THEN 'tables' ELSE 'locked' END;
    attempts jsonb;
    item record;
BEGIN
    IF all_sound THEN
        RETURN;
    ELSIF all_sound IS NULL THEN
        CALL tenure.warn(format('the lease %s protects no table', lease),
            'Run tenure fence postgresql for its tables.');
        RETURN;
    END IF;
    attempts := (SELECT jsonb_object_agg(id::oid, attempt)
        FROM tenure.try_to_arm(lease, ARRAY['no trigger', 'disabled', 'not always'], scope, is_first) attempt);
    -- This survey is a statement of its own, so that it sees the new triggers. Tables that stay open come first.
    FOR item IN SELECT *, row_number() OVER (ORDER BY state = ANY (sound), table_name) AS place, count(*) OVER ()
        FROM tenure.survey(lease), LATERAL (SELECT attempts -> id::oid::text AS attempt) tried
        WHERE state <> ALL (sound) OR attempt IS NOT NULL ORDER BY place
    LOOP
        IF item.place > 10 THEN
            CALL tenure.warn(format('%s more tables of the lease %s were found without protection', item.count - 10,
                lease), 'TABLE tenure.protected; shows which of them still are.');
            EXIT;
        ELSIF item.state <> ALL (sound) THEN
            CALL tenure.warn(
                format('the lease %s does not protect %s%s: %s', lease, item.table_name,
                    CASE WHEN item.state = 'not always' THEN ' in full' END, tenure.explain(item.id, item.state)),
                concat('The repair has failed: ' || (item.attempt ->> 'failure') || '. ', format(
                    'Run tenure fence postgresql as the owner, for each table that needs protection. To end'
                    ' that of this one, CALL tenure.unprotect(%L, %L);', item.table_name, lease)));
        ELSE
            CALL tenure.warn(
                format('the lease %s protects %s only from now on: %s', lease, item.table_name,
                    tenure.explain(item.id, item.attempt ->> 'former_state')),
                'An earlier holder may have written to it. The repair lasts once this transaction commits.');
        END IF;
    END LOOP;
END $$ $routine$);

-- Says what a state of tenure.survey means.
CALL tenure.define('tenure.explain(regclass, text)', $routine$
CREATE OR REPLACE FUNCTION tenure.explain(target regclass, state text) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE state
        WHEN 'missing' THEN 'no table has that name any more'
        WHEN 'not a table' THEN 'something other than a table has that name'
        WHEN 'another lease' THEN 'it has the trigger of another lease'
        WHEN 'no trigger' THEN 'it was found without the trigger tenure_fence'
        WHEN 'disabled' THEN 'its trigger tenure_fence was found disabled'
        WHEN 'not always' THEN 'its trigger tenure_fence was found not to fire with session_replication_role = replica'
        WHEN 'open parent' THEN format('writes to %s go around the fence',
            (SELECT string_agg(inhparent::regclass::text, ' or ') FROM pg_inherits WHERE inhrelid = target))
    END
$$ $routine$);

-- A foreign key with an action writes to the table that has it, and the trigger fires even for no rows. So this follows
-- such keys back from the protected tables, and warns of each other table where a statement can end at the fence.
CALL tenure.define('tenure.warn_of_cascades(text)', $routine$
CREATE OR REPLACE PROCEDURE tenure.warn_of_cascades(lease text)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    tables oid[] := ARRAY(SELECT id FROM tenure.survey(lease) WHERE id IS NOT NULL);
    item record;
BEGIN
    FOR item IN WITH RECURSIVE actions AS (
        SELECT pg_constraint.*, cause,
            CASE WHEN (cause, action) = ('DELETE', 'c') THEN 'DELETE' ELSE 'UPDATE' END AS effect
        FROM pg_constraint, LATERAL (VALUES ('DELETE', confdeltype), ('UPDATE', confupdtype)) rule (cause, action)
        WHERE contype = 'f' AND action IN ('c', 'n', 'd')
    ), reached AS (
        SELECT confrelid AS source, cause, confkey AS key, conparentid AS copy_of FROM actions
            WHERE conrelid = ANY (tables)
        -- An update goes on only if it changes the key that the next table refers to.
        UNION SELECT confrelid, actions.cause, confkey, conparentid FROM actions JOIN reached
            ON conrelid = source AND effect = reached.cause AND (effect = 'DELETE' OR conkey && key)
    )
    SELECT source::regclass, string_agg(DISTINCT cause, ' and ') AS causes FROM reached
        WHERE source <> ALL (tables) AND copy_of = 0 GROUP BY source ORDER BY source
    LOOP
        CALL tenure.warn(
            format('%s on %s can now fail without the token of %s, because foreign keys lead from there to a protected'
                ' table', item.causes, item.source, lease),
            'It can fail even if no protected row would change. Let the holder do it, or use ON DELETE NO ACTION'
                ' and ON UPDATE NO ACTION.');
    END LOOP;
END $$ $routine$);

-- Creates the fence of a lease if it is missing, and lets the writers begin holds.
CALL tenure.define('tenure.create_fence(text, regrole[])', $routine$
CREATE OR REPLACE PROCEDURE tenure.create_fence(lease text, writers regrole[])
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    fence text := tenure.fence_name(lease);
    owner regrole;
    writer regrole;
BEGIN
    IF to_regclass(fence) IS NULL THEN
        EXECUTE format('CREATE SEQUENCE %s MINVALUE 0', fence);
    END IF;
    owner := (SELECT relowner FROM pg_class WHERE oid = fence::regclass);
    IF pg_has_role(owner, 'USAGE') THEN
        EXECUTE format('COMMENT ON SEQUENCE %s IS %L', fence, lease);
        EXECUTE format('GRANT SELECT ON SEQUENCE %s TO PUBLIC', fence);
        FOREACH writer IN ARRAY writers LOOP
            EXECUTE format('GRANT UPDATE ON SEQUENCE %s TO %s', fence, writer);
        END LOOP;
    END IF;
    FOREACH writer IN ARRAY writers || quote_ident(current_user)::regrole LOOP
        IF NOT has_sequence_privilege(writer::oid, fence, 'UPDATE') THEN
            CALL tenure.warn(format('%s may not begin holds of %s', writer, lease),
                format('Let %s run GRANT UPDATE ON SEQUENCE %s TO %s;', owner, fence, writer));
        END IF;
    END LOOP;
END $$ $routine$);

-- Drops one record, which only its owner and that of the schema tenure may do.
CALL tenure.define('tenure.forget(name)', $routine$
CREATE OR REPLACE PROCEDURE tenure.forget(record_name name)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    EXECUTE format('DROP FUNCTION tenure.%I()', record_name);
EXCEPTION WHEN insufficient_privilege THEN
    RAISE insufficient_privilege USING
        MESSAGE = (SELECT format('%I may not end the protection of %I.%I by %s', current_user, schema, name, lease)
            FROM tenure.records WHERE record = record_name),
        HINT = (SELECT format('Let %s do it, or run ALTER FUNCTION tenure.%I() OWNER TO %I;', proowner::regrole,
            record_name, current_user) FROM pg_proc WHERE oid = format('tenure.%I', record_name)::regproc);
END $$ $routine$);

-- This is tenure.protect under a name that 0.1.3 does not have, so that it works where another role keeps that one.
CALL tenure.define('tenure.install(text, regclass[], regrole[])', $routine$
CREATE OR REPLACE PROCEDURE tenure.install(lease text, tables regclass[], writers regrole[])
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    target regclass;
    item record;
BEGIN
    CALL tenure.create_fence(lease, writers);
    WITH RECURSIVE tree (id) AS (
        SELECT unnest(tables) UNION SELECT inhrelid::regclass FROM pg_inherits JOIN tree ON inhparent = id
    ) SELECT array_agg(id) INTO tables FROM tree;
    SELECT inhparent INTO target FROM pg_inherits WHERE inhrelid = ANY (tables) AND inhparent <> ALL (tables);
    IF FOUND THEN
        RAISE 'writes to % would go around the fence', target USING HINT = 'Name that table, too.';
    END IF;
    FOREACH target IN ARRAY tables LOOP
        CALL tenure.arm(lease, target);
        CALL tenure.remember(lease, target);
    END LOOP;
    -- A table whose trigger was dropped has now moved to this lease.
    FOR item IN SELECT record FROM tenure.records
        JOIN pg_namespace ON nspname = schema JOIN pg_class ON (relnamespace, relname) = (pg_namespace.oid, name)
        WHERE pg_class.oid = ANY (tables) AND records.lease <> install.lease
    LOOP
        DECLARE
            advice text;
        BEGIN
            CALL tenure.forget(item.record);
        EXCEPTION WHEN insufficient_privilege THEN
            GET STACKED DIAGNOSTICS advice = PG_EXCEPTION_HINT;
            CALL tenure.warn(SQLERRM || ', whose holders will be warned that it has moved', advice);
        END;
    END LOOP;
    -- This brings the tables of 0.1.3 up to date, so that no begin_hold has to lock them in a working transaction.
    PERFORM FROM tenure.leases() known, tenure.try_to_arm(known.lease, ARRAY['not always'], 'all', false);
    CALL tenure.repair(lease, true, true);
    CALL tenure.warn_of_cascades(lease);
END $$ $routine$);

CALL tenure.define('tenure.protect(text, regclass[], regrole[])', $routine$
CREATE OR REPLACE PROCEDURE tenure.protect(lease text, tables regclass[], writers regrole[]) LANGUAGE plpgsql AS $$
BEGIN
    CALL tenure.install(lease, tables, writers);
END $$ $routine$);

-- Ends the protection of a table and its partitions, by one lease or by any. The table need not exist any more.
-- Its name is written as in SQL, so this keeps the caller's search_path.
CALL tenure.define('tenure.unprotect(text, text)', $routine$
CREATE OR REPLACE PROCEDURE tenure.unprotect(table_name text, lease text DEFAULT NULL) LANGUAGE plpgsql AS $$
DECLARE
    target regclass := pg_catalog.to_regclass(table_name);
    parts name[] := pg_catalog.parse_ident(table_name);
    schemas name[] := CASE WHEN cardinality(parts) = 1 THEN pg_catalog.current_schemas(false)
        ELSE ARRAY[parts[cardinality(parts) - 1]] END;
    guards oid[] := ARRAY(SELECT pg_catalog.to_regproc(tenure.fence_name(known.lease)) FROM tenure.leases() known
        WHERE known.lease = coalesce(unprotect.lease, known.lease));
    item record;
    was_protected boolean;
BEGIN
    FOR item IN SELECT inhparent::regclass FROM pg_catalog.pg_inherits
        JOIN pg_catalog.pg_trigger ON tgrelid = inhparent AND tgfoid = ANY (guards) WHERE inhrelid = target
    LOOP
        RAISE '% is protected as a part of %', target, item.inhparent
            USING HINT = 'Name that table, or detach this one.';
    END LOOP;
    IF target IS NOT NULL THEN
        schemas := ARRAY(SELECT nspname FROM pg_catalog.pg_namespace
            WHERE oid = (SELECT relnamespace FROM pg_catalog.pg_class WHERE oid = target));
    END IF;
    FOR item IN SELECT record FROM tenure.records WHERE name = parts[cardinality(parts)] AND schema = ANY (schemas)
        AND records.lease = coalesce(unprotect.lease, records.lease)
    LOOP
        CALL tenure.forget(item.record);
    END LOOP;
    was_protected := FOUND;
    FOR item IN WITH RECURSIVE tree (id) AS (
        SELECT target UNION SELECT inhrelid::regclass FROM pg_catalog.pg_inherits JOIN tree ON inhparent = id
    ) SELECT id, tgname FROM tree JOIN pg_catalog.pg_trigger ON tgrelid = id AND tgfoid = ANY (guards)
    LOOP
        EXECUTE pg_catalog.format('DROP TRIGGER %I ON %s', item.tgname, item.id);
    END LOOP;
    IF NOT (was_protected OR FOUND) THEN
        RAISE '% is not protected', table_name USING HINT = 'TABLE tenure.protected; shows what is.';
    END IF;
END $$ $routine$);

DROP PROCEDURE tenure.define;

CALL tenure.install(E'default/import', ARRAY[E'orders']::regclass[], ARRAY[]::regrole[]);
COMMIT;
