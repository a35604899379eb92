export KUBECONFIG=/etc/kubernetes/admin.conf
tenure kubernetes disconnect
