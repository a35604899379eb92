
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
