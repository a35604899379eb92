# The values of the chart of 6c21122.
image:
  repository: ""
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []
replicas: 3
founders: 3
bootstrap: true
security:
  cluster: prod
  existingSecret: ""
  adminSecret: ""
  insecure: false
extraConfig: ""
envFrom: []
storage:
  size: 10Gi
  className: ""
resources:
  requests: {cpu: 250m, memory: 512Mi}
  limits: {memory: 2Gi}
antiAffinity:
  topologyKey: kubernetes.io/hostname
  required: true
nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
serviceAccountName: default
automountServiceAccountToken: false
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 7400
  runAsGroup: 7400
  fsGroup: 7400
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
