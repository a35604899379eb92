{{- define "tenure.monitoringMetadata" -}}
{{- $metadata := include "tenure.metadata" (list . "") | fromYaml }}
{{- range $key, $value := .Values.monitoring.labels }}
{{- $_ := set $metadata.labels $key (toString $value) }}
{{- end }}
{{- toYaml $metadata }}
{{- end }}

{{- $monitoring := (include "tenure.values" . | fromYaml).monitoring }}
{{- if include "tenure.flag" $monitoring.podMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata: {{- include "tenure.monitoringMetadata" . | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "tenure.selector" . | nindent 6 }}
  # The job label is NAMESPACE/NAME. The alert rules need it to be unique, and to contain "tenure".
  podMetricsEndpoints:
    - {port: http, path: /metrics}
{{- end }}
{{- if include "tenure.flag" $monitoring.alerts }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{- include "tenure.monitoringMetadata" . | nindent 2 }}
{{- /* A chart can read only its own files. A test keeps this one equal to packaging/monitoring/alerts.yaml. */}}
spec: {{- .Files.Get "files/alerts.yaml" | fromYaml | toYaml | nindent 2 }}
{{- end }}
