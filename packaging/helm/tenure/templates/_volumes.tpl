{{/* Volumes of Secrets have the mode 288, which is 0440 in octal. */}}

{{/* Returns the volume with the administrator's certificate, if there is one. It takes the root context and `optional`. */}}
{{- define "tenure.adminVolume" -}}
{{- $v := include "tenure.values" (first .) | fromYaml }}
{{- if $v.hasAdmin }}
- name: admin
  secret:
    secretName: {{ $v.security.adminTlsSecret | default $v.security.adminSecret | quote }}
    defaultMode: 288
    optional: {{ last . }}
    {{- if $v.security.adminTlsSecret }}
    items:
      - {key: ca.crt, path: ca.pem}
      - {key: tls.crt, path: user-admin.pem}
      - {key: tls.key, path: user-admin.key}
    {{- end }}
{{- end }}
{{- end }}

{{- define "tenure.adminMount" -}}
{{- if (include "tenure.values" . | fromYaml).hasAdmin }}
- {name: admin, mountPath: /etc/tenure/admin, readOnly: true}
{{- end }}
{{- end }}

{{/*
Returns the volumes with the files that a replica reads. It takes the root context and `optional`. A Job makes them
optional, so that it can report a missing Secret instead of waiting for it.
*/}}
{{- define "tenure.fileVolumes" -}}
{{- $root := first . }}
{{- $optional := last . }}
{{- $v := include "tenure.values" $root | fromYaml }}
{{- if $v.generate }}
- name: members
  secret: {secretName: {{ include "tenure.name" $root }}-tls-members, defaultMode: 288}
{{- else if $v.security.memberTlsSecrets }}
# All pods of a StatefulSet have the same volumes, so each gets the Secrets of all members.
- name: members
  projected:
    defaultMode: 288
    sources:
      {{- range until (int (max $root.Values.replicas 1)) }}
      {{- $id := add1 . }}
      - secret:
          name: {{ replace "{id}" (toString $id) $v.security.memberTlsSecrets | quote }}
          # A new member whose certificate is not issued yet must not keep the others from starting.
          optional: {{ or $optional (gt $id (int $root.Values.founders)) }}
          items:
            {{- range list "tls.crt" "tls.key" "ca.crt" }}
            - {key: {{ . }}, path: {{ $id }}/{{ . }}}
            {{- end }}
      {{- end }}
{{- end }}
{{- with $v.security.existingSecret }}
- name: secret
  secret:
    secretName: {{ quote . }}
    defaultMode: 288
    {{- if $optional }}
    optional: true
    {{- end }}
{{- end }}
{{- with $v.restoreSecret }}
# Pods must still start after the backup has been deleted.
- name: restore
  secret: {secretName: {{ quote . }}, defaultMode: 288, optional: true}
{{- end }}
{{- range $root.Values.extraVolumes | default list }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* Secrets are mounted whole, because Kubernetes never updates a file that is mounted by subPath. */}}
{{- define "tenure.fileMounts" -}}
{{- $v := include "tenure.values" . | fromYaml }}
{{- if or $v.generate $v.security.memberTlsSecrets }}
- {name: members, mountPath: /etc/tenure/members, readOnly: true}
{{- end }}
{{- if $v.security.existingSecret }}
- {name: secret, mountPath: /etc/tenure/secret, readOnly: true}
{{- end }}
{{- if $v.restoreSecret }}
- {name: restore, mountPath: /etc/tenure/restore, readOnly: true}
{{- end }}
{{- range .Values.extraVolumeMounts | default list }}
- {{ toJson . }}
{{- end }}
{{- end }}
