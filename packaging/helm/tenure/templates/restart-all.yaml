{{- /*
A rolling update waits for each pod to become ready, which one new pod cannot do without quorum. So a restore, a
recovery and the repair of a cluster without any ready pod must restart all pods at once.
*/}}
{{- $v := include "tenure.values" . | fromYaml }}
{{- $name := include "tenure.name" . }}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $replaces := eq (include "tenure.isNewReplacement" .) "true" }}
{{- $isDown := and (dig "status" "replicas" 0 $live) (not (dig "status" "readyReplicas" 0 $live)) }}
{{- $repairs := and $isDown $v.upgradeCheck (not $v.onDelete) }}
{{- $keepsClaims := eq (dig "spec" "persistentVolumeClaimRetentionPolicy" "whenDeleted" "Retain" $live) "Retain" }}
{{- if and $replaces (not $keepsClaims) }}
{{- fail "a restore or recovery recreates the StatefulSet: set its persistentVolumeClaimRetentionPolicy to Retain first" }}
{{- end }}
{{- $replicas := int .Values.replicas }}
{{- if and $replaces $v.restoreFrom $replicas }}
{{- $claim := lookup "v1" "PersistentVolumeClaim" .Release.Namespace (print "data-" $name "-" (add1 (mul 2 $replicas))) }}
{{- if dig "spec" "volumeName" "" $claim }}
{{- fail "the removed pods could keep a quorum of the old cluster: restore at its size, or delete their claims" }}
{{- end }}
{{- end }}
{{- if and $live $keepsClaims $replicas (or $replaces $repairs) }}
apiVersion: batch/v1
kind: Job
metadata: {{- include "tenure.hookMetadata" (list . "-restart-check" "pre-upgrade" (ternary -1 1 $replaces)) | nindent 2 }}
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 280
  ttlSecondsAfterFinished: 86400
  template:
    metadata: {{- include "tenure.jobPodMetadata" . | nindent 6 }}
    spec:
      {{- include "tenure.pod" . | nindent 6 }}
      serviceAccountName: {{ quote .Values.serviceAccountName }}
      automountServiceAccountToken: false
      restartPolicy: Never
      containers:
        - name: check
          {{- include "tenure.container" . | nindent 10 }}
          {{- include "tenure.script" (list . "check-restart") | nindent 10 }}
          env:
            {{- include "tenure.jobEnv" . | indent 12 }}
            {{- include "tenure.env" (dict "REPLACES" $replaces "OLD_NODE_IDS" (seq (int (max $live.spec.replicas 1)))) | indent 12 }}
          envFrom: {{ toJson .Values.envFrom }}
          # Verifying a backup takes as much memory as serving it.
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {{ dig "limits" dict (.Values.resources | default dict) | toJson }}
          volumeMounts:
            - {name: downloads, mountPath: /tmp}
            {{- include "tenure.fileMounts" . | indent 12 }}
            {{- include "tenure.adminMount" . | indent 12 }}
      volumes:
        - {name: downloads, emptyDir: {}}
        {{- include "tenure.fileVolumes" (list . true) | indent 8 }}
        {{- include "tenure.adminVolume" (list . true) | indent 8 }}
---
# This placeholder has the name of the real StatefulSet. Helm therefore deletes that one with its pods, then deletes the
# placeholder, and then creates the new StatefulSet. The volumes stay, and no Job needs permission to delete pods.
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "tenure.metadata" (list . "") | nindent 2 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-weight: "2"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded,hook-failed
spec:
  serviceName: {{ $name }}-members
  replicas: 0
  selector:
    matchLabels: {tenure.dev/placeholder: {{ $name }}}
  template:
    metadata:
      labels: {tenure.dev/placeholder: {{ $name }}}
    spec:
      {{- include "tenure.pod" . | nindent 6 }}
      containers:
        - name: placeholder
          {{- include "tenure.jobContainer" . | nindent 10 }}
{{- end }}
