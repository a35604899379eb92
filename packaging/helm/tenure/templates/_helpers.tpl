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
enableServiceLinks: false
securityContext: {{ toJson .Values.podSecurityContext }}
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- end }}

{{/* Returns the fields that all containers share. */}}
{{- define "tenure.container" -}}
{{- $repository := required "image.repository must name the image of Tenure in your registry" .Values.image.repository -}}
{{- $tag := .Values.image.tag | default .Chart.AppVersion -}}
{{- /* Helm reads a number in a values file as a float, and would print 20270101 as 2.0270101e+07. */ -}}
image: "{{ $repository }}:{{ kindIs "string" $tag | ternary $tag (toJson $tag) }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  readOnlyRootFilesystem: true
  allowPrivilegeEscalation: false
  capabilities: {drop: [ALL]}
{{- end }}

{{/* Returns the fields that the containers of all Jobs share. */}}
{{- define "tenure.jobContainer" -}}
{{ include "tenure.container" . }}
resources:
  requests: {cpu: 10m, memory: 32Mi}
  limits: {memory: 128Mi}
{{- end }}

{{/* Returns the metadata of an object. It takes a list of the root context and the name's suffix. */}}
{{- define "tenure.metadata" -}}
name: {{ include "tenure.name" (first .) }}{{ last . }}
namespace: {{ quote (first .).Release.Namespace }}
labels: {{- include "tenure.labels" (first .) | nindent 2 }}
{{- end }}

{{/* Returns the metadata of a Job that is no hook. A Job cannot be changed, so every upgrade gives it a new name. */}}
{{- define "tenure.jobMetadata" -}}
{{- $root := first . }}
{{- $hash := list $root.Values $root.Chart.Version $root.Release.Revision | toJson | sha256sum | trunc 8 }}
{{- include "tenure.metadata" (list $root (print (last .) "-" $hash)) }}
{{- end }}

{{/*
Returns the metadata of a Job or Pod that is a hook. It takes a list of the root context, the name's suffix, the events
and the weight. Helm deletes an old hook, but `kubectl apply` would fail to change it. So if the chart is rendered
for no particular cluster, the name depends on the values. Helm and Argo CD list the cluster's kinds in the
capabilities, and plain `helm template` does not.
*/}}
{{- define "tenure.hookMetadata" -}}
{{- $root := first . }}
{{- $name := print (include "tenure.name" $root) (index . 1) }}
{{- if not ($root.Capabilities.APIVersions.Has "batch/v1/Job") }}
{{- $name = print (trunc 54 $name) "-" (list $root.Values $root.Chart.Version | toJson | sha256sum | trunc 8) }}
{{- end -}}
name: {{ $name }}
namespace: {{ quote $root.Release.Namespace }}
labels: {{- include "tenure.jobLabels" $root | nindent 2 }}
annotations:
  helm.sh/hook: {{ index . 2 }}
  helm.sh/hook-weight: {{ quote (index . 3) }}
  # A failed hook stays, because its log says why. A test stays for `helm test --logs`.
  helm.sh/hook-delete-policy: before-hook-creation{{ if ne (index . 2) "test" }},hook-succeeded{{ end }}
  helm.sh/hook-output-log-policy: hook-failed
{{- end }}

{{/* Returns the labels of a pod that is no replica. */}}
{{- define "tenure.jobLabels" -}}
{{ include "tenure.labels" . }}
{{- include "tenure.podLabels" . }}
{{- end }}

{{/* Returns the user's pod labels, without those that the selectors rely on. */}}
{{- define "tenure.podLabels" -}}
{{- $reserved := include "tenure.selector" . | fromYaml }}
{{- range $key, $value := .Values.podLabels }}
{{- if not (hasKey $reserved $key) }}
{{ quote $key }}: {{ quote $value }}
{{- end }}
{{- end }}
{{- end }}

{{/* Returns the user's pod annotations. Every pod has them, so that it can opt out of a sidecar. */}}
{{- define "tenure.podAnnotations" -}}
{{- range $key, $value := .Values.podAnnotations }}
{{ quote $key }}: {{ quote $value }}
{{- end }}
{{- end }}

{{/* Returns the metadata of a Job's pod. */}}
{{- define "tenure.jobPodMetadata" -}}
{{- with include "tenure.podAnnotations" . -}}
annotations: {{- indent 2 . }}
{{ end -}}
labels: {{- include "tenure.jobLabels" . | nindent 2 }}
{{- end }}

{{/* Returns the command that runs scripts from files/. It takes a list of the root context and their names. */}}
{{- define "tenure.script" -}}
command:
  - sh
  - -c
  - |
    {{- range prepend (rest .) "common" }}
    {{- /* Kubernetes turns $$ into $. A checkout on Windows may have added carriage returns. */}}
    {{- (first $).Files.Get (print "files/" . ".sh") | replace "$$" "$$$$" | replace "\r" "" | trim | nindent 4 }}
    {{- end }}
{{- end }}

{{/* Returns environment variables for a dictionary. False becomes the empty text. */}}
{{- define "tenure.env" -}}
{{- range $name, $value := . }}
- {name: {{ $name }}, value: {{ $value | default "" | toString | replace "$" "$$" | toJson }}}
{{- end }}
{{- end }}

{{/* Returns the environment that the scripts and `tenure` need. It must not depend on the number of replicas. */}}
{{- define "tenure.clientEnv" -}}
{{- $v := include "tenure.values" . | fromYaml }}
{{- include "tenure.env" (dict "NAME" (include "tenure.name" .) "NAMESPACE" .Release.Namespace
  "REPLACED_CLUSTER" $v.replacedCluster "RESTORE_FROM" $v.restoreFrom "SURVIVORS" $v.survivors "QUARANTINE" $v.quarantine
  "HAS_ACCESS" (or $v.insecure $v.hasAdmin | empty | not)
) }}
{{- if $v.hasAdmin }}
- {name: TENURE_CA, value: /etc/tenure/admin/ca.pem}
- {name: TENURE_CERT, value: /etc/tenure/admin/user-admin.pem}
- {name: TENURE_KEY, value: /etc/tenure/admin/user-admin.key}
{{- end }}
{{- end }}

{{/* Returns the client addresses of the first pods. It takes a list of the root context and their number. */}}
{{- define "tenure.endpoints" -}}
{{- range until (int (last .)) }}{{ if . }},{{ end }}{{ include "tenure.host" (list (first $) (add1 .)) }}:7400{{ end }}
{{- end }}

{{/* Returns the environment of a Job, which reaches the pods directly, even if none is ready. */}}
{{- define "tenure.jobEnv" -}}
{{- $endpoints := include "tenure.endpoints" (list . (max .Values.replicas 1)) }}
{{- include "tenure.clientEnv" . }}
{{- include "tenure.env" (dict "TENURE_ENDPOINTS" $endpoints "NODE_IDS" (seq 1 1 (int .Values.replicas))) }}
{{- end }}

{{/* Returns the DNS names for a member certificate, separated by spaces. */}}
{{- define "tenure.dnsNames" -}}
{{- $name := include "tenure.name" . }}
{{- $domain := .Values.clusterDomain | default "cluster.local" }}
{{- $names := list }}
{{- range list $name (print $name "-members") (print $name "-{id}." $name "-members") }}
{{- $inNamespace := print . "." $.Release.Namespace }}
{{- $names = concat $names (list . $inNamespace (print $inNamespace ".svc") (print $inNamespace ".svc." $domain)) }}
{{- end }}
{{- concat $names (.Values.security.extraNames | default list) | join " " }}
{{- end }}
