image:
  # The repository is required. Build the image with the Dockerfile, and push it to a registry of yours.
  repository: ""
  # The default is the appVersion of the chart.
  tag: ""
  pullPolicy: IfNotPresent
  # Each entry has the form {name: SECRET}.
  pullSecrets: []

# The number of pods. Before you lower it, remove the highest node ids with `tenure cluster remove-member`.
replicas: 3
# The number of pods that found the cluster. Never change it afterwards. A Job adds the pods beyond it as members.
founders: 3
# This allows empty founders to found a cluster. Set it to false after the first start. Otherwise they found a second
# cluster if all of them lose their volumes.
bootstrap: true

# This runs a Job before each upgrade and rollback, which stops it unless all replicas are healthy. To repair a cluster,
# leave this as it is and give Helm --no-hooks.
upgradeCheck: true
# With RollingUpdate, Kubernetes restarts one pod after the other, even if another one fails meanwhile. With OnDelete,
# a pod changes only when you delete it.
updateStrategy: RollingUpdate

# The address on which replicas listen. "::" takes IPv6 and IPv4, or IPv4 alone where the kernel has no IPv6.
listenAddress: "::"
# The ipFamilyPolicy of both Services. PreferDualStack gives them addresses of both families.
ipFamilyPolicy: ""

security:
  # The name of the cluster in the certificates.
  cluster: prod
  # This Secret has ca.pem, and member-N.pem and member-N.key for each node id N. It is mounted at /etc/tenure/secret,
  # and may have more files for extraConfig, such as a policy. With memberTlsSecrets, it is only for such files.
  existingSecret: ""
  # The name of one Secret for each member, such as "tenure-member-{id}", in which {id} stands for the node id. Each has
  # tls.crt, tls.key and ca.crt, as cert-manager writes them. Either this or existingSecret is required.
  memberTlsSecrets: ""
  # The Job that adds members needs this Secret, and the check before upgrades sees more with it. It has ca.pem,
  # user-admin.pem and user-admin.key.
  adminSecret: ""
  # This Secret takes the place of adminSecret, and has tls.crt, tls.key and ca.crt.
  adminTlsSecret: ""
  # This runs the cluster without certificates. Every pod that reaches it then controls it.
  insecure: false

# These sections of TOML are appended to the configuration of every replica. A change restarts one pod at a time.
# extraConfig: |
#   [backup]
#   every = "1h"
#   keep = 24
#   to = "s3://bucket/prefix"
extraConfig: ""
# The sources of environment variables, such as [{secretRef: {name: s3-credentials}}].
envFrom: []

storage:
  size: 10Gi
  # Every write waits for this disk, so choose a fast class. The default is that of the Kubernetes cluster.
  className: ""

# There is no limit of processor time, because a throttled raft leader misses its heartbeats.
# With this memory, three replicas carry 20,000 holders on gRPC and as many on JSON through a failover, if the container
# runtime allows 41,000 open files. They then need one more core than is requested here (docs/limits.md#holders).
resources:
  requests: {cpu: 250m, memory: 512Mi}
  limits: {memory: 2Gi}

antiAffinity:
  # No two replicas run on nodes that have the same value of this label.
  topologyKey: kubernetes.io/hostname
  # With false, they may if there is no other place. That suits a trial on one node.
  required: true
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}

serviceAccountName: default
# A replica needs the token of its service account only to fetch the keys with which Kubernetes signs tokens.
automountServiceAccountToken: false

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 7400
  runAsGroup: 7400
  fsGroup: 7400
  # Kubernetes would otherwise open all files of the volume to the group at every start.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
