for id in 1 2 3; do
    ssh root@tenure-$id 'cat > /etc/tenure/tenured.toml' <<END
node_id = $id
data_dir = "/var/lib/tenure/data"

[listen]
client = "0.0.0.0:7400"
peer = "0.0.0.0:7401"
http = "0.0.0.0:7402"
kube = "0.0.0.0:7403"

[advertise]
client = "tenure-$id:7400"
peer = "tenure-$id:7401"
http = "tenure-$id:7402"
kube = "tenure-$id:7403"

[security]
cluster = "prod"
cert = "/etc/tenure/member.pem"
key = "/etc/tenure/member.key"
ca = "/etc/tenure/ca.pem"

[[members]]
node_id = 1
peer = "tenure-1:7401"

[[members]]
node_id = 2
peer = "tenure-2:7401"

[[members]]
node_id = 3
peer = "tenure-3:7401"
END
    ssh root@tenure-$id runuser -u tenure -- tenured check-config --config /etc/tenure/tenured.toml
done
