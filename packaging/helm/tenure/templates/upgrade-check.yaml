{{- if ne (toString .Values.upgradeCheck) "false" }}
{{- $security := .Values.security }}
{{- $hasAdmin := and (not $security.insecure) (or $security.adminSecret $security.adminTlsSecret) }}
# Kubernetes restarts the highest pod without a look at the others, and asks no disruption budget. So this Job stops an
# upgrade of a cluster that already lacks a replica. It sees the new values and the old cluster, and Helm runs it again
# for a rollback, so it relies on no pods but the founders.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "tenure.name" . }}-upgrade-check
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "tenure.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    # A Job that has failed stays, because its log says why.
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 2
  # Helm waits for 300 s by default.
  activeDeadlineSeconds: 280
  template:
    metadata:
      labels: {{- include "tenure.labels" . | nindent 8 }}
    spec:
      {{- include "tenure.pod" . | nindent 6 }}
      automountServiceAccountToken: false
      restartPolicy: Never
      containers:
        - name: check
          {{- include "tenure.jobContainer" . | nindent 10 }}
          command:
            - sh
            - -c
            - |
              refuse() {
                  echo "Nothing was changed: $1. To repair a cluster by this upgrade or rollback, give Helm --no-hooks."
                  exit 1
              }
              # The pods beyond the new number of replicas go all at once. A removed member is never ready.
              for id in {{ untilStep (int (add .Values.replicas 1)) (int (add .Values.replicas 5)) 1 | join " " }}; do
                  ! tenured health --addr "{{ include "tenure.host" (list . "${id}") }}:7402" >/dev/null 2>&1 ||
                      refuse "replica $id is still a member and would lose its pod, so first run: tenure cluster remove-member $id"
              done
              # A cluster in the middle of a rolling update is whole for a moment between two pods.
              for _ in 1 2 3 4 5 6; do
                  {{- if or $security.insecure $hasAdmin }}
                  tenure cluster health {{ include "tenure.clientOptions" . | fromYamlArray | join " " }} ||
                      refuse "the cluster is not healthy, or this Job cannot ask it"
                  {{- else }}
                  {{- /* A cluster without the certificate of a user has only its founders, whose readiness is public. */}}
                  {{- range until (int .Values.founders) }}
                  tenured health --addr {{ include "tenure.host" (list $ (add1 .)) }}:7402 ||
                      refuse "replica {{ add1 . }} is not ready, so the restart of another could take the majority away"
                  {{- end }}
                  {{- end }}
                  sleep 1
              done
          {{- if $hasAdmin }}
          volumeMounts:
            - {name: secret, mountPath: /etc/tenure/secret, readOnly: true}
      volumes:
        - {{ include "tenure.adminVolume" . | indent 10 | trim }}
          {{- end }}
{{- end }}
