{{/* `helm upgrade --reuse-values` brings the values of an earlier chart, so every newer value may be missing. */}}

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

{{/* Returns the options with which `tenure` reaches the cluster, as a list in YAML. */}}
{{- define "tenure.clientOptions" -}}
{{- $endpoints := list }}
{{- range until (int .Values.founders) }}
{{- $endpoints = append $endpoints (print (include "tenure.host" (list $ (add1 .))) ":7400") }}
{{- end -}}
- --endpoints={{ join "," $endpoints }}
{{- if not .Values.security.insecure }}
- --ca=/etc/tenure/secret/ca.pem
- --cert=/etc/tenure/secret/user-admin.pem
- --key=/etc/tenure/secret/user-admin.key
{{- end }}
{{- end }}

{{/* Returns the volume with the files that these options name. */}}
{{- define "tenure.adminVolume" -}}
{{- $security := .Values.security }}
{{- $missing := "security.adminSecret or security.adminTlsSecret must name a Secret with the certificate of a user who may add members" -}}
name: secret
secret:
  secretName: {{ $security.adminTlsSecret | default $security.adminSecret | required $missing | quote }}
  # This is 0440 in octal.
  defaultMode: 288
  {{- if $security.adminTlsSecret }}
  items:
    - {key: ca.crt, path: ca.pem}
    - {key: tls.crt, path: user-admin.pem}
    - {key: tls.key, path: user-admin.key}
  {{- end }}
{{- end }}

{{/* Returns the fields that the containers of all Jobs share. */}}
{{- define "tenure.jobContainer" -}}
{{ include "tenure.container" . }}
resources:
  requests: {cpu: 10m, memory: 32Mi}
  limits: {memory: 128Mi}
{{- end }}

{{/* Returns the configuration of a replica. It takes a list of the root context and the node id. */}}
{{- define "tenure.config" -}}
{{- $root := first . }}
{{- $id := last . }}
{{- $values := $root.Values }}
{{- $host := include "tenure.host" . }}
{{- /* A release without this value keeps its configuration, so that its pods do not restart for it. */}}
{{- $listen := $values.listenAddress | default "0.0.0.0" | toString | trimAll "[]" }}
{{- if not (regexMatch "^([0-9]+(\\.[0-9]+){3}|[0-9a-fA-F]*:[0-9a-fA-F]*:[0-9a-fA-F:.]*)$" $listen) }}
{{- fail (printf "listenAddress must be an IP address without a port, such as \"::\" or \"0.0.0.0\", not %q" $listen) }}
{{- end }}
{{- $listen = ternary (print "[" $listen "]") $listen (contains ":" $listen) }}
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
{{- if $values.security.memberTlsSecrets }}
cert = "/etc/tenure/members/{{ $id }}/tls.crt"
key = "/etc/tenure/members/{{ $id }}/tls.key"
ca = "/etc/tenure/members/{{ $id }}/ca.crt"
{{- else }}
cert = "/etc/tenure/secret/member-{{ $id }}.pem"
key = "/etc/tenure/secret/member-{{ $id }}.key"
ca = "/etc/tenure/secret/ca.pem"
{{- end }}
{{- end }}

[listen]
client = "{{ $listen }}:7400"
peer = "{{ $listen }}:7401"
http = "{{ $listen }}:7402"
kube = "{{ $listen }}:7403"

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
