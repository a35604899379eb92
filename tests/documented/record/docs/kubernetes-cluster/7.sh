export KUBECONFIG=/etc/kubernetes/admin.conf
tenure kubernetes connect --server 127.0.0.1 --ca tenure-ca/ca.pem --apply
tenure kubernetes check --wait 1m
