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
