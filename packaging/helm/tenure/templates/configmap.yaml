{{- if or (lt (int .Values.founders) 1) (lt (int .Values.replicas) (int .Values.founders)) }}
{{- fail "founders must be at least 1 and at most replicas, because founding a cluster needs every founder" }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "tenure.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "tenure.labels" . | nindent 4 }}
# Each pod reads the file with its own name, so it needs no shell to work out its node id.
data:
  {{- range until (int .Values.replicas) }}
  {{ include "tenure.name" $ }}-{{ add1 . }}.toml: |
    {{- include "tenure.config" (list $ (add1 .)) | nindent 4 }}
  {{- end }}
