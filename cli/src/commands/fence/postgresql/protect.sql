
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
