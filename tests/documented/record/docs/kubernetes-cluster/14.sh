tenure kubernetes check --wait 2m &&
    mv /etc/kubernetes/kube-scheduler.yaml /etc/kubernetes/kube-controller-manager.yaml /etc/kubernetes/manifests/
