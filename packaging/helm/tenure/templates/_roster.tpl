{{/*
The roster is the number of pods that must respond and be empty before a cluster is bootstrapped. It exceeds `replicas`
while removed pods may still have the cluster's data. The ConfigMap records it by having one file for each of them.
*/}}
{{- define "tenure.recordedRoster" -}}
{{- $name := include "tenure.name" . }}
{{- $files := (lookup "v1" "ConfigMap" .Release.Namespace $name).data | default dict | keys | join " " }}
{{- regexFindAll (print $name "-[0-9]+\\.toml") $files -1 | len }}
{{- end }}

{{/* Returns the roster of this revision. */}}
{{- define "tenure.roster" -}}
{{- $name := include "tenure.name" . }}
{{- $live := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $pods := dig "spec" "replicas" 0 $live | int }}
{{- $status := $live.status | default dict }}
{{- /* A removed pod may count as ready while it terminates, but not as updated. */}}
{{- $isSettled := and (eq $pods (int $status.replicas)) (eq $pods (int $status.updatedReplicas)) }}
{{- $roster := int .Values.replicas }}
{{- $recorded := include "tenure.recordedRoster" . | int }}
{{- if and (include "tenure.isNewReplacement" .) (ge (mul 2 $roster) $recorded) }}
{{- /* A new cluster is requested, and the removed pods are too few to revive the old one. */}}
{{- else if and $status.readyReplicas $isSettled }}
{{- /* The current pods have quorum, so those that were removed earlier cannot have one. */}}
{{- $roster = max $roster $pods }}
{{- else if or $status.readyReplicas (not $roster) }}
{{- $roster = max $roster $recorded }}
{{- else }}
{{- /* Claims are read only in this rare case, because Helm fails if its user lacks that permission. */}}
{{- range untilStep $roster $recorded 1 }}
{{- $claim := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (print "data-" $name "-" (add1 .)) }}
{{- if dig "spec" "volumeName" "" $claim }}
{{- $roster = add1 . }}
{{- end }}
{{- end }}
{{- end }}
{{- $roster }}
{{- end }}
