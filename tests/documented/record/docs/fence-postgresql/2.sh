tenure exec import -- sh -ec '
    psql -c "SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
        CALL tenure.begin_hold('\''$TENURE_LEASE'\'', $TENURE_TOKEN)"
    PGOPTIONS="${PGOPTIONS-} -c tenure.token=$TENURE_TOKEN" ./import'
