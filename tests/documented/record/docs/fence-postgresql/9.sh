tenure exec import -- sh -ec '
    psql -c "CALL tenure.reset('\''$TENURE_LEASE'\'', $TENURE_TOKEN)"'
