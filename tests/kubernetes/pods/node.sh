#!/bin/bash
# The first process of a node: node.sh NAME ADDRESS POD_NETWORK. node.py has written its configuration files.
set -euo pipefail
if [ $$ != 1 ] || [ -w /proc/sys/vm/overcommit_memory ]; then
    echo "this changes mounts and cgroups, so start it with chart.sh, which contains it" >&2
    exit 1
fi
node=$1 address=$2 pod_network=$3
cd "$HOME/$node"

mount_cgroups() {
    local kind
    mount -t tmpfs lab /sys/fs/cgroup
    while IFS=: read -r _ kind _; do
        [ -n "$kind" ] || continue
        mkdir "/sys/fs/cgroup/${kind#name=}"
        mount -t cgroup -o "${kind/name=/none,name=}" lab "/sys/fs/cgroup/${kind#name=}"
    done </proc/self/cgroup
}

# A kubelet manages all cgroups that it sees, so each node gets its own cgroup namespace.
if [ ! -e started ]; then
    touch started
    mount -t sysfs lab /sys
    mount_cgroups
    for group in /sys/fs/cgroup/*; do
        mkdir "$group/$node"
        if [ -f "$group/cpu.shares" ]; then
            # Within the lab's share of the CPU, pods come before Kubernetes itself.
            mkdir "$group/$node/k8s.io"
            echo 16384 | tee "$group/$node"/{.,k8s.io}/cpu.shares
        fi
        echo $$ >"$group/$node/cgroup.procs"
        umount "$group"
    done
    umount /sys/fs/cgroup
    exec unshare --cgroup bash "$0" "$@"
fi

mount_cgroups
hostname "$node"
logs=$HOME/logs/$node
mkdir lib "$logs"
mount --bind lib /var/lib
mount --bind "$logs" /var/log
# The node gets its own /run, which still contains the lab's home.
mount -t tmpfs lab /run
mkdir "$HOME"
mount --no-canonicalize --bind .. "$HOME"
cd "$HOME/$node"
mount --make-rshared /
echo 1 >/proc/sys/net/ipv4/ip_forward

# node.py limits both waits.
until [ -e connected ]; do sleep 0.2; done
containerd --config containerd.toml &>"$logs/containerd.log" &
until [ -S containerd.sock ]; do sleep 0.2; done
kubelet --config=kubelet.json --kubeconfig=kubelet.conf --node-ip="$address" --housekeeping-interval=60s \
    --containerd="$PWD/containerd.sock" &>"$logs/kubelet.log" &
kube-proxy --kubeconfig="$KUBECONFIG" --cluster-cidr="$pod_network" --oom-score-adj=0 --conntrack-max-per-core=0 \
    --conntrack-tcp-timeout-{established,close-wait}=0 &>"$logs/kube-proxy.log" &
exec pause
