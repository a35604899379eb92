# A Kubernetes Lease as it stands: `tenure apply -f docs/lease.yaml`. What each field means here: docs/cli.md.
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  name: example-bar
spec:
  holderIdentity: my-leader-instance
  leaseDurationSeconds: 30
  renewTime: "2023-12-02T10:00:00Z"
