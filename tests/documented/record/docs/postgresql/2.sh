export PATH=/opt/patroni/bin:$(ls -d /usr/lib/postgresql/*/bin | tail -1):$PATH
tenured dev > tenured.log 2>&1 &
for n in 1 2 3; do
    cat > pg$n.yml <<END
scope: shop
name: pg$n
tenure:
  hosts: [127.0.0.1:7403, 127.0.0.1:7413, 127.0.0.1:7423]
restapi: {listen: "127.0.0.1:800$n", connect_address: "127.0.0.1:800$n"}
bootstrap:
  dcs: {ttl: 20, loop_wait: 2, retry_timeout: 9, synchronous_mode: true}
postgresql:
  listen: 127.0.0.1:544$n
  connect_address: 127.0.0.1:544$n
  data_dir: $PWD/pg$n
  parameters: {unix_socket_directories: .}
  basebackup: {checkpoint: fast}
  authentication:
    superuser: {username: postgres}
    replication: {username: replicator}
END
    patroni pg$n.yml > pg$n.log 2>&1 &
    echo $! > pg$n.pid
done
timeout 180 sh -c 'until curl -s 127.0.0.1:8001/cluster | grep -q "sync_standby"; do sleep 1; done'
patronictl -c pg1.yml list
