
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
