tenure fence postgresql import --table orders | psql -v ON_ERROR_STOP=1
