kubectl get leases -A &&
    mv /etc/kubernetes/kube-scheduler.yaml /etc/kubernetes/kube-controller-manager.yaml /etc/kubernetes/manifests/
