export PGHOST=127.0.0.1,127.0.0.1,127.0.0.1 PGPORT=5441,5442,5443
export PGUSER=postgres PGTARGETSESSIONATTRS=read-write
psql -c "CREATE TABLE orders AS SELECT 'before' AS placed"
primary=$(psql -Atc 'SHOW data_directory')
kill -9 $(cat "$primary.pid") $(head -1 "$primary/postmaster.pid")
timeout 180 sh -c 'until psql -c "" 2> /dev/null; do sleep 1; done'
psql -c "INSERT INTO orders VALUES ('after')" -c 'TABLE orders'
tenure history service.shop.leader -n patroni
