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
{{- if not (has .name (list "data" "config" "members" "secret" "admin" "admin-certificate" "restore")) }} {{ .mountPath }}{{ end }}
{{- end }}
{{- /* cert-manager may issue a new member's certificate later. */}}
{{- range untilStep (int .Values.founders) (int .Values.replicas) 1 }} /etc/tenure/members/{{ add1 . }}/{{ end }}
{{- end }}
{{- end }}

{{/* Returns a quantity in bytes. Kubernetes rewrites quantities, such as 1.5Gi to 1536Mi. */}}
{{- define "tenure.bytes" -}}
{{- $units := dict "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 }}
{{- $unit := regexFind "[A-Za-z]*$" (toString .) }}
{{- mulf (trimSuffix $unit (toString .)) (get $units $unit | default 1) }}
{{- end }}

{{/* Returns what to do with a running cluster that the replicas of this release cannot join. */}}
{{- define "tenure.tooOldAdvice" -}}
A rolling upgrade needs cluster version 11. On Tenure 0.1.6, run `tenure cluster upgrade --finish` first.
From an older release, upgrade with replicas=0, wait until all pods are gone, and upgrade with the earlier replicas.
{{- end }}

{{- $v := include "tenure.values" . | fromYaml }}
{{- if and (or $v.upgradeCheck $v.manageMembers) (int .Values.replicas) }}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "tenure.name" .) }}
{{- if and $v.upgradeCheck (not (or $v.insecure $v.hasAdmin)) (dig "status" "readyReplicas" 0 $live) }}
{{- /* Without an admin certificate, the Job cannot ask for the cluster version. The image's tag may tell. */}}
{{- with regexFind ":v?0\\.1\\.[0-5]$" (first $live.spec.template.spec.containers).image }}
{{- fail (printf "the cluster runs Tenure %s. %s" (trimPrefix ":" .) (include "tenure.tooOldAdvice" $)) }}
{{- end }}
{{- end }}
{{- if and $v.manageMembers (lt (int .Values.replicas) (dig "spec" "replicas" 0 $live | int)) }}
{{- /* Kubernetes would reject new storage values only after the Job has removed members. */}}
{{- $claim := (first $live.spec.volumeClaimTemplates).spec }}
{{- $size := $claim.resources.requests.storage }}
{{- $class := $claim.storageClassName | default "" }}
{{- $isSameSize := eq (include "tenure.bytes" $size) (include "tenure.bytes" .Values.storage.size) }}
{{- if not (and $isSameSize (eq $class (.Values.storage.className | default "" | toString))) }}
{{- fail (printf "the storage of a StatefulSet cannot change: set storage.size=%v,storage.className=%v" $size $class) }}
{{- end }}
{{- end }}
{{- /* Without security.generate, an installation runs no hook, because its pull secret may be created later. */}}
{{- $events := ternary "pre-upgrade,pre-rollback" "pre-install,pre-upgrade,pre-rollback" (empty $v.generate) }}
{{- $files := include "tenure.configFiles" . }}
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
      annotations: {{- indent 8 $files }}
        {{- include "tenure.podAnnotations" . | indent 8 }}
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
              "OLDEST_CLUSTER_VERSION" 11 "TOO_OLD_ADVICE" (include "tenure.tooOldAdvice" .)
              "UPGRADE_CHECK" $v.upgradeCheck "PROTECT_QUORUM" (and $v.upgradeCheck (not $v.onDelete))
            ) | indent 12 }}
          {{- with deepCopy (.Values.envFrom | default list) }}
          # A source may be created after this Job.
          envFrom:
            {{- range . }}
            {{- $_ := set (or .secretRef .configMapRef dict) "optional" true }}
            - {{ toJson . }}
            {{- end }}
          {{- end }}
          volumeMounts:
            - {name: config, mountPath: /etc/tenure/config, readOnly: true}
            {{- include "tenure.fileMounts" . | indent 12 }}
            {{- include "tenure.adminMount" . | indent 12 }}
      volumes:
        - name: config
          downwardAPI:
            items:
              {{- range $file, $_ := fromYaml $files }}
              - {path: {{ $file }}, fieldRef: {fieldPath: "metadata.annotations['{{ $file }}']"}}
              {{- end }}
        {{- include "tenure.fileVolumes" (list . true) | indent 8 }}
        {{- include "tenure.adminVolume" (list . true) | indent 8 }}
{{- end }}
