apiVersion: v2
name: tenure
description: Tenure grants leases with fencing tokens, and replicates them with Raft.
type: application
version: 0.2.0
appVersion: "0.2.0"
# Earlier versions cannot number the pods of a StatefulSet from 1.
kubeVersion: ">=1.27.0-0"
