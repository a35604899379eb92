kubectl -n kube-node-lease get leases -o wide
kubectl -n kube-system get lease -l apiserver.kubernetes.io/identity=kube-apiserver
