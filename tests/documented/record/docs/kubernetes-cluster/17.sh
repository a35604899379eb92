sed -i '/--runtime-config=coordination.k8s.io.v1=false$/d' /etc/kubernetes/manifests/kube-apiserver.yaml
