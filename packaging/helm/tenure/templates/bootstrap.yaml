{{- $v := include "tenure.values" . | fromYaml }}
{{- $name := include "tenure.name" . }}
{{- $namespace := .Release.Namespace }}
{{- if or $v.bootstrap (include "tenure.replacement" .) }}
{{- if and .Release.IsInstall (int .Values.replicas) (not (or $v.insecure $v.hasAdmin)) }}
{{- /* Rendered manifests always look like an installation, but see no ConfigMap. Their Job reports the mistake. */}}
{{- if and (lookup "v1" "ConfigMap" $namespace "kube-root-ca.crt") (not (lookup "v1" "ConfigMap" $namespace (print $name "-bootstrap"))) }}
{{- fail "no certificate may bootstrap the cluster: set security.adminSecret or security.adminTlsSecret. Or set bootstrap=false, and run `tenure cluster init` yourself unless the volumes already have a cluster" }}
{{- end }}
{{- end }}
{{- /* The charts before the marker wrote this key into the configuration. */}}
{{- $oldConfig := dig "data" (print $name "-1.toml") "" (lookup "v1" "ConfigMap" $namespace $name) }}
{{- $predatesMarker := and (contains "\nbootstrap = " $oldConfig) (not (include "tenure.isNewReplacement" .)) }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "tenure.metadata" (list . "-init") | nindent 2 }}
{{- with (lookup "v1" "ServiceAccount" $namespace (.Values.serviceAccountName | default "default" | toString)).imagePullSecrets }}
# The replicas pull the image with these Secrets.
imagePullSecrets: {{ toJson . }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "tenure.metadata" (list . "-init") | nindent 2 }}
rules:
  # Kubernetes cannot restrict `create` to names.
  - {apiGroups: [""], resources: [configmaps], verbs: [create]}
  - {apiGroups: [""], resources: [configmaps], verbs: [get, update], resourceNames: [{{ $name }}-bootstrap]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "tenure.metadata" (list . "-init") | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-init}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-init, namespace: {{ quote $namespace }}}
---
# This Job bootstraps the cluster once. Its marker is not part of the release, so no rollback or uninstallation deletes it.
# It is no hook of Helm: with --wait, hooks run when all pods are ready, and pods are ready only after the bootstrap.
apiVersion: batch/v1
kind: Job
metadata: {{- include "tenure.jobMetadata" (list . "-init") | nindent 2 }}
spec:
  backoffLimit: 20
  podFailurePolicy:
    rules:
      - {action: FailJob, onExitCodes: {operator: In, values: [1]}}
  template:
    metadata: {{- include "tenure.jobPodMetadata" . | nindent 6 }}
        app.kubernetes.io/component: init
    spec:
      {{- include "tenure.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}-init
      restartPolicy: Never
      containers:
        - name: init
          {{- include "tenure.jobContainer" . | nindent 10 }}
          {{- include "tenure.script" (list . "bootstrap") | nindent 10 }}
          env:
            {{- include "tenure.jobEnv" . | indent 12 }}
            {{- include "tenure.env" (dict "REPLACEMENT" (include "tenure.replacement" .) "PREDATES_MARKER" $predatesMarker) | indent 12 }}
          {{- with include "tenure.adminMount" . }}
          volumeMounts: {{- indent 12 . }}
      volumes: {{- include "tenure.adminVolume" (list $ false) | indent 8 }}
          {{- end }}
{{- end }}
