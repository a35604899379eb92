tenure -n kube-system history kube-scheduler
tenure -n kube-node-lease nodes
