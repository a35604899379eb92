{{/* Returns the name of the objects. It leaves room for their suffixes within 63 characters. */}}
{{- define "tenure.name" -}}
{{ ternary .Release.Name (print .Release.Name "-tenure") (contains "tenure" .Release.Name) | trunc 45 | trimSuffix "-" }}
{{- end }}

{{- define "tenure.labels" -}}
app.kubernetes.io/name: tenure
app.kubernetes.io/instance: {{ quote .Release.Name }}
{{- end }}

{{/* Returns the labels that replicas have and the pod of the Job has not. */}}
{{- define "tenure.selector" -}}
{{ include "tenure.labels" . }}
app.kubernetes.io/component: replica
{{- end }}

{{/* Returns the host name of a replica. It takes a list of the root context and the node id. */}}
{{- define "tenure.host" -}}
{{- $name := include "tenure.name" (first .) -}}
{{ $name }}-{{ last . }}.{{ $name }}-members.{{ (first .).Release.Namespace }}.svc
{{- end }}

{{/* Returns the fields that all pods share. */}}
{{- define "tenure.pod" -}}
serviceAccountName: {{ quote .Values.serviceAccountName }}
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- end }}

{{/* Returns the fields that all containers share. */}}
{{- define "tenure.container" -}}
{{- $repository := required "image.repository must name the image of Tenure in your registry" .Values.image.repository -}}
image: "{{ $repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}
{{- end }}

{{/* Returns the configuration of a replica. It takes a list of the root context and the node id. */}}
{{- define "tenure.config" -}}
{{- $root := first . }}
{{- $id := last . }}
{{- $values := $root.Values }}
{{- $host := include "tenure.host" . }}
{{- $founds := and $values.bootstrap (le $id (int $values.founders)) -}}
node_id = {{ $id }}
data_dir = "/var/lib/tenure/data"
bootstrap = {{ $founds }}
log = "json"
{{- if $values.security.insecure }}
insecure = true
{{- else }}

[security]
cluster = {{ quote $values.security.cluster }}
cert = "/etc/tenure/secret/member-{{ $id }}.pem"
key = "/etc/tenure/secret/member-{{ $id }}.key"
ca = "/etc/tenure/secret/ca.pem"
{{- end }}

[listen]
client = "0.0.0.0:7400"
peer = "0.0.0.0:7401"
http = "0.0.0.0:7402"
kube = "0.0.0.0:7403"

[advertise]
client = "{{ $host }}:7400"
peer = "{{ $host }}:7401"
http = "{{ $host }}:7402"
kube = "{{ $host }}:7403"
{{- if $founds }}
{{- range until (int $values.founders) }}

[[members]]
node_id = {{ add1 . }}
peer = "{{ include "tenure.host" (list $root (add1 .)) }}:7401"
{{- end }}
{{- end }}
{{- with $values.extraConfig }}

{{ . }}
{{- end }}
{{- end }}
