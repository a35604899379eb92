tenure exec import -- sh -ec '
    hold="CALL tenure.begin_hold('\''$TENURE_LEASE'\'', $TENURE_TOKEN)"
    psql -c "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; $hold"
    psql -v ON_ERROR_STOP=1 -1 -c "$hold" -c "SET LOCAL tenure.token = $TENURE_TOKEN" -f import.sql'
