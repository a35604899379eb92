cp tenure-ca/ca.pem /etc/haproxy/tenure-ca.pem
tenure kubernetes connect --print balancer --server 127.0.0.1 --replicas tenure-1,tenure-2,tenure-3 >> /etc/haproxy/haproxy.cfg
