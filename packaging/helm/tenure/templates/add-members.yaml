{{/* Returns a container that runs `tenure cluster`. It takes a list of the root context and the arguments. */}}
{{- define "tenure.clusterCommand" -}}
{{- $root := first . -}}
{{ include "tenure.jobContainer" $root }}
command:
  - tenure
  - cluster
  {{- range rest . }}
  - {{ quote . }}
  {{- end }}
  - --endpoints={{ include "tenure.endpoints" (list $root $root.Values.founders) }}
env: {{- include "tenure.clientEnv" $root | indent 2 }}
{{- with include "tenure.adminMount" $root }}
volumeMounts: {{- indent 2 . }}
{{- end }}
{{- end }}

{{- if and (gt (int .Values.replicas) (int .Values.founders)) (not (include "tenure.flag" .Values.manageMembers)) }}
# This Job adds the pods beyond the founders as members. Adding a member again changes nothing.
# It is no hook of Helm: with --wait, hooks run when all pods are ready, and a pod is ready only after it was added.
apiVersion: batch/v1
kind: Job
metadata: {{- include "tenure.jobMetadata" (list . "-add") | nindent 2 }}
spec:
  # The command fails until the new pod runs, which may have to wait for a node and a volume.
  backoffLimit: 20
  template:
    metadata: {{- include "tenure.jobPodMetadata" . | nindent 6 }}
    spec:
      {{- include "tenure.pod" . | nindent 6 }}
      serviceAccountName: {{ quote .Values.serviceAccountName }}
      automountServiceAccountToken: false
      restartPolicy: OnFailure
      # Members change one at a time, and so these containers run one after the other.
      initContainers:
        {{- range untilStep (int .Values.founders) (int .Values.replicas) 1 }}
        {{- $id := add1 . }}
        {{- $peer := print (include "tenure.host" (list $ $id)) ":7401" }}
        - name: add-member-{{ $id }}
          {{- include "tenure.clusterCommand" (list $ "add-member" $id $peer) | nindent 10 }}
        {{- end }}
      containers:
        - name: status
          {{- include "tenure.clusterCommand" (list . "status") | nindent 10 }}
      {{- with include "tenure.adminVolume" (list . false) }}
      volumes: {{- indent 8 . }}
      {{- end }}
{{- end }}
