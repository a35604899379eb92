# The lease of an election.
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  name: example-foo
  namespace: default
spec:
  holderIdentity: my-leader-instance
  leaseDurationSeconds: 30
  renewTime: "2023-12-02T10:00:00Z"
---
# The heartbeat of a node.
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  name: node-1
  namespace: kube-node-lease
spec:
  holderIdentity: node-1
  leaseDurationSeconds: 40
  renewTime: "2026-01-01T00:00:00.000000Z"
---
# The identity of a server.
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  name: apiserver-07a5ea9b9b072c4a5f3d1c3702
  namespace: kube-system
  labels:
    apiserver.kubernetes.io/identity: kube-apiserver
spec:
  holderIdentity: apiserver-07a5ea9b9b072c4a5f3d1c3702_0c8914f7-0f35-440e-8676-7844977d3a05
  leaseDurationSeconds: 3600
  renewTime: "2026-01-01T00:00:00.000000Z"
