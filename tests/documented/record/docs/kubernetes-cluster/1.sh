cat > kubeadm.yaml <<END
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: $(kubeadm version -o short)
apiServer:
  extraArgs:
    - {name: runtime-config, value: coordination.k8s.io/v1=false}
END
kubeadm init phase certs all --config kubeadm.yaml
