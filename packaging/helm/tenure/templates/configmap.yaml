{{- with include "tenure.unusedValues" . }}{{ fail . }}{{ end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "tenure.metadata" (list . "") | nindent 2 }}
  {{- with include "tenure.replacement" . }}
  annotations:
    # This tells later upgrades that the restore or recovery is not new.
    tenure.dev/replacement: {{ quote . }}
  {{- end }}
{{- with include "tenure.configFiles" . }}
data: {{- indent 2 . }}
{{- end }}
