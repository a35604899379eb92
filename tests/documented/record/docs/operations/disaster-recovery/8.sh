ssh root@tenure-1 runuser -u tenure -- tenured recover --config /etc/tenure/tenured.toml
ssh root@tenure-1 systemctl start tenured
timeout 120 sh -c 'until tenure cluster health; do sleep 1; done'
