{{/* Returns the path prefixes of files that a replica may have although this Job does not, separated by spaces. */}}
{{- define "tenure.uncheckedPaths" -}}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "tenure.name" .) }}
{{- if or (not $live) (contains "/charts/" .Template.BasePath) }}
{{- /* Rendered manifests and parent charts may bring new Secrets, which are applied only after this Job. */ -}}
/
{{- else -}}
/var/lib/tenure/ /var/run/secrets/ /vault/
{{- /* A post-renderer may have added volumes. */}}
{{- range (first $live.spec.template.spec.containers).volumeMounts }}
{{- if not (has .name (list "data" "config" "members" "secret" "admin" "restore")) }} {{ .mountPath }}{{ end }}
{{- end }}
{{- /* cert-manager may issue a new member's certificate later. */}}
{{- range untilStep (int .Values.founders) (int .Values.replicas) 1 }} /etc/tenure/members/{{ add1 . }}/{{ end }}
{{- end }}
{{- end }}

{{- $v := include "tenure.values" . | fromYaml }}
{{- if and (or $v.upgradeCheck $v.manageMembers) (int .Values.replicas) }}
{{- /* Without security.generate, an installation runs no hook, because its pull secret may be created later. */}}
{{- $events := print (ternary "" "pre-install," (empty $v.generate)) "pre-upgrade,pre-rollback" }}
# This Job sees the new values and the old cluster. Helm stores it, and runs it again for a rollback to this revision.
apiVersion: batch/v1
kind: Job
metadata: {{- include "tenure.hookMetadata" (list . "-upgrade-check" $events 0) | nindent 2 }}
spec:
  backoffLimit: 0
  # Helm waits for 300 s by default.
  activeDeadlineSeconds: 280
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels: {{- include "tenure.jobLabels" . | nindent 8 }}
      # The ConfigMap still has the old configuration, so the pod carries the new one.
      annotations: {{- include "tenure.configFiles" . | indent 8 }}
    spec:
      {{- include "tenure.pod" . | nindent 6 }}
      serviceAccountName: {{ quote .Values.serviceAccountName }}
      automountServiceAccountToken: false
      restartPolicy: Never
      containers:
        - name: check
          {{- include "tenure.jobContainer" . | nindent 10 }}
          {{- $scripts := ternary (list . "check-config" "check-cluster") (list . "check-cluster") $v.upgradeCheck }}
          {{- include "tenure.script" $scripts | nindent 10 }}
          env:
            {{- include "tenure.jobEnv" . | indent 12 }}
            {{- include "tenure.env" (dict
              "REPLICAS" (int .Values.replicas) "FOUNDERS" (int .Values.founders)
              "PROBED_IDS" (seq (int (add .Values.replicas 4))) "UNCHECKED_PATHS" (include "tenure.uncheckedPaths" .)
              "MANAGE_MEMBERS" $v.manageMembers "ACCEPTS_PLAINTEXT" $v.acceptsPlaintext
              "UPGRADE_CHECK" $v.upgradeCheck "PROTECT_QUORUM" (and $v.upgradeCheck (not $v.onDelete))
            ) | indent 12 }}
          volumeMounts:
            - {name: config, mountPath: /etc/tenure/config, readOnly: true}
            {{- include "tenure.fileMounts" . | indent 12 }}
            {{- include "tenure.adminMount" . | indent 12 }}
      volumes:
        - name: config
          downwardAPI:
            items:
              {{- range $file, $_ := include "tenure.configFiles" . | fromYaml }}
              - {path: {{ $file }}, fieldRef: {fieldPath: "metadata.annotations['{{ $file }}']"}}
              {{- end }}
        {{- include "tenure.fileVolumes" (list . true) | indent 8 }}
        {{- include "tenure.adminVolume" (list . true) | indent 8 }}
{{- end }}
