# docs/operations/helm.md shows how to use these values. An unknown key is an error.

image:
  # The repository is required. Build the image with the Dockerfile, and push it to a registry of yours.
  repository: ""
  # The default is the appVersion of the chart. The release before that can only run an existing cluster.
  tag: ""
  pullPolicy: IfNotPresent
  # Each entry has the form {name: SECRET}.
  pullSecrets: []

# The number of pods. 0 stops the cluster and keeps its data. Go through 0 to upgrade from a release before 0.1.6.
replicas: 3
# Keeps the Raft membership in step with the pods: adds new pods, removes members before a scale-down, and replaces a
# member that lost its volume. It needs an admin certificate, which every pod then mounts.
manageMembers: false
# The minimum of `replicas`, apart from 0. Without manageMembers, a Job adds the pods beyond it as members.
founders: 3
# Runs a Job that bootstraps the cluster once, and records that in the ConfigMap NAME-bootstrap. It needs an admin
# certificate and a Role. With false, run `tenure cluster init` yourself.
bootstrap: true

# Runs a Job before each upgrade and rollback, which rejects an invalid configuration, a loss of quorum, and a
# cluster that is too old for a rolling upgrade.
upgradeCheck: true
# With RollingUpdate, Kubernetes restarts one pod after the other, even if another one fails meanwhile. With OnDelete,
# a pod changes only when you delete it.
updateStrategy: RollingUpdate

# The address on which replicas listen. "::" takes IPv6 and IPv4, or IPv4 alone where the kernel has no IPv6.
listenAddress: "::"
# The ipFamilyPolicy of both Services. PreferDualStack gives them addresses of both families.
ipFamilyPolicy: ""
# The DNS domain of the Kubernetes cluster, for generated certificates.
clusterDomain: cluster.local

security:
  # The name of the cluster in the certificates.
  cluster: prod
  # Generates a CA and all certificates in Secrets, which survive upgrades and uninstallation.
  generate: false
  # The users, besides admin, who get a generated certificate in the Secret NAME-user-USER.
  users: []
  # More host names or IP addresses for generated member certificates.
  extraNames: []
  # "accept" also allows plaintext and enforces no permissions. Use it only while you enable or disable TLS.
  mode: require
  # This Secret has ca.pem, ca.crl, and member-N.pem and member-N.key for each node id N. It is mounted at
  # /etc/tenure/secret, and may have more files for extraConfig, such as a policy. With generate or memberTlsSecrets, it
  # has only those.
  existingSecret: ""
  # The name of one Secret for each member, such as "tenure-member-{id}", in which {id} stands for the node id. Each has
  # tls.crt, tls.key and ca.crt, as cert-manager writes them.
  memberTlsSecrets: ""
  # The admin certificate for the bootstrap, membership changes, the check before upgrades and `helm test`. This Secret
  # has ca.pem, user-admin.pem and user-admin.key. Without a policy file, its user has all permissions.
  adminSecret: ""
  # This Secret takes the place of adminSecret, and has tls.crt, tls.key and ca.crt.
  adminTlsSecret: ""
  # This runs the cluster without certificates. Every pod that reaches it then controls it.
  insecure: false

# More TOML for the configuration of every replica. A change restarts one pod at a time.
# extraConfig: |
#   log_level = "debug"
#   [limits]
#   max_duration = "1h"
extraConfig: ""
# The sources of environment variables, such as [{secretRef: {name: s3-credentials}}].
envFrom: []
# More volumes, which all replicas and the check Jobs mount at the same time.
extraVolumes: []
extraVolumeMounts: []

backup:
  # Enables scheduled backups to s3://BUCKET/FOLDER or a directory. A [backup] section in extraConfig takes precedence.
  to: ""
  every: 1h
  keep: 24

restore:
  # The backup to restore, which happens once: s3://BUCKET/KEY, a key of `secret`, or a path in extraVolumeMounts.
  from: ""
  secret: ""
  # The ID of the cluster that the backup replaces. The data of any other cluster is never touched.
  overwrite: ""
  # How long the new cluster grants nothing: a duration, or "full" for the longest that the old cluster has granted.
  # The default is "full". You must set it if that is more than a minute.
  quarantine: ""

recover:
  # The ID of a cluster that has permanently lost quorum. Its survivors form a new cluster.
  cluster: ""
  # The node IDs of all replicas that still have their data.
  survivors: []
  # The same as restore.quarantine.
  quarantine: ""

# These objects need the Prometheus Operator.
monitoring:
  podMonitor: false
  # The alert rules cover all Tenure clusters that a Prometheus scrapes, so enable them in one release.
  alerts: false
  # The labels by which your Prometheus selects both objects.
  labels: {}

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
# These reach every pod, also those of the Jobs and of `helm test`.
podAnnotations: {}
podLabels: {}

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
