{{/* Returns "true" or nothing. A quoted "false" would otherwise count as true. */}}
{{- define "tenure.flag" -}}
{{ if has (toString . | lower) (list "true" "yes" "y" "on" "1") }}true{{ end }}
{{- end }}

{{/*
Returns the values as YAML, with defaults, real booleans and derived facts. Fails if they contradict each other.
`helm upgrade --reuse-values` brings the values.yaml of an earlier chart, so every newer value may be missing.
*/}}
{{- define "tenure.values" -}}
{{- $v := deepCopy (pick .Values "security" "backup" "restore" "recover" "monitoring") }}
{{- range list "security" "backup" "restore" "recover" "monitoring" }}
{{- $_ := set $v . (ternary (get $v .) dict (kindIs "map" (get $v .))) }}
{{- end }}
{{- $name := include "tenure.name" . }}
{{- $security := $v.security }}
{{- $insecure := include "tenure.flag" $security.insecure }}
{{- $generate := and (not $insecure) (include "tenure.flag" $security.generate) }}
{{- $manage := include "tenure.flag" .Values.manageMembers }}

{{- if $insecure }}
{{- $security = dict }}
{{- else if $generate }}
{{- if or $security.memberTlsSecrets $security.adminSecret $security.adminTlsSecret }}
{{- fail "security.generate creates all certificates: unset security.memberTlsSecrets, adminSecret and adminTlsSecret" }}
{{- end }}
{{- $_ := set $security "adminTlsSecret" (print $name "-user-admin") }}
{{- else if not (or $security.memberTlsSecrets $security.existingSecret) }}
{{- fail "set security.generate=true, or name the member certificates in security.existingSecret or security.memberTlsSecrets" }}
{{- else if and $security.memberTlsSecrets (not (contains "{id}" (toString $security.memberTlsSecrets))) }}
{{- fail "security.memberTlsSecrets must contain {id}, which stands for the node id, as in \"tenure-member-{id}\"" }}
{{- end }}
{{- $hasAdmin := or $security.adminSecret $security.adminTlsSecret }}

{{- $replicas := int .Values.replicas }}
{{- $founders := int .Values.founders }}
{{- if or (lt $founders 1) (and $replicas (lt $replicas $founders)) }}
{{- fail "founders must be at least 1 and at most replicas. To run fewer replicas, lower founders too" }}
{{- end }}
{{- if and (or $manage (gt $replicas $founders)) (not (or $insecure $hasAdmin)) }}
{{- fail "security.adminSecret or security.adminTlsSecret must name a Secret with the certificate of a user who may add members" }}
{{- end }}

{{- $from := $v.restore.from | default "" }}
{{- if and $from $v.restore.secret (not (contains "/" $from)) }}
{{- $from = print "/etc/tenure/restore/" $from }}
{{- end }}
{{- $survivors := list }}
{{- if $v.recover.cluster }}
{{- if $from }}
{{- fail "restore.from and recover.cluster exclude each other. Clear the one of an earlier operation, as in --set restore.from=" }}
{{- end }}
{{- $survivors = $v.recover.survivors | default "" | required "recover.survivors must list the replicas that still have their data, as in --set 'recover.survivors={1}'" }}
{{- end }}
{{- if and (or $from $survivors) (not $manage) }}
{{- fail "a restore or recovery needs manageMembers=true" }}
{{- end }}
{{- /* `default` would drop the number 0. */}}
{{- $quarantine := ternary $v.restore.quarantine $v.recover.quarantine (ne $from "") }}
{{- $quarantine = ternary "" (toString $quarantine) (or (kindIs "invalid" $quarantine) (not (or $from $survivors))) }}

{{- toYaml (dict
  "bootstrap" (include "tenure.flag" .Values.bootstrap) "quarantine" $quarantine
  "security" $security "backup" $v.backup "monitoring" $v.monitoring
  "insecure" $insecure "generate" $generate "hasAdmin" $hasAdmin "manageMembers" $manage
  "mountsAdmin" (and $hasAdmin (or $generate $manage)) "hasOwnAdmin" (and $hasAdmin (not $generate))
  "acceptsPlaintext" (eq (toString $security.mode) "accept")
  "upgradeCheck" (not (has (toString .Values.upgradeCheck | lower) (list "false" "no" "n" "off" "0")))
  "onDelete" (eq (toString .Values.updateStrategy) "OnDelete")
  "restoreFrom" $from "restoreSecret" (and $from $v.restore.secret) "survivors" (join " " $survivors)
  "replacedCluster" (ternary $v.restore.overwrite $v.recover.cluster (ne $from "") | default "")
) }}
{{- end }}

{{/*
Returns a line for each value that would have no effect.
Templates cannot read values.schema.json, so the keys are listed here.
*/}}
{{- define "tenure.unusedValues" -}}
{{- $sections := dict
  "image" "repository tag pullPolicy pullSecrets"
  "security" "cluster generate users extraNames mode existingSecret memberTlsSecrets adminSecret adminTlsSecret insecure"
  "storage" "size className"
  "antiAffinity" "topologyKey required"
  "backup" "to every keep"
  "restore" "from secret overwrite quarantine"
  "recover" "cluster survivors quarantine"
  "monitoring" "podMonitor alerts labels"
}}
{{- $others := list "replicas" "founders" "bootstrap" "manageMembers" "upgradeCheck" "updateStrategy" "listenAddress"
  "ipFamilyPolicy" "clusterDomain" "extraConfig" "envFrom" "extraVolumes" "extraVolumeMounts" "resources" "nodeSelector"
  "tolerations" "priorityClassName" "podAnnotations" "podLabels" "serviceAccountName" "automountServiceAccountToken"
  "podSecurityContext" "global" "enabled"
}}
{{- $unknown := dict }}
{{- range $key, $value := .Values }}
{{- if and (hasKey $sections $key) (kindIs "map" $value) }}
{{- range $inner, $innerValue := $value }}
{{- if not (has $inner (splitList " " (get $sections $key))) }}
{{- $_ := set $unknown (print $key "." $inner) $innerValue }}
{{- else if and (has $inner (list "podMonitor" "alerts")) (kindIs "map" $innerValue) }}
The value "{{ $key }}.{{ $inner }}" must be true or false.
{{- end }}
{{- end }}
{{- else if hasKey $sections $key }}
{{- if $value }}
The value {{ toJson $key }} must be a map with these keys: {{ get $sections $key }}.
{{- end }}
{{- else if not (has $key $others) }}
{{- $_ := set $unknown $key $value }}
{{- end }}
{{- end }}
{{- /* Other charts use these names. */}}
{{- $meant := dict "replicaCount" "replicas" "imagePullSecrets" "image.pullSecrets"
  "storage.storageClass" "storage.className" "storage.storageClassName" "storage.className"
}}
{{- range $key, $value := $unknown }}
The value {{ toJson $key }} is unknown: remove it.
{{- with get $meant $key }} Did you mean {{ . }}={{ toJson $value }}?{{ end }}
{{- end }}
{{- end }}
