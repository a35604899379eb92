sed -i '/^    - kube-apiserver$/a\    - --runtime-config=coordination.k8s.io/v1=false' /etc/kubernetes/manifests/kube-apiserver.yaml
