{{- define "tenure.certificatesMetadata" -}}
{{ include "tenure.metadata" (list . "-certificates") }}
annotations:
  helm.sh/hook: pre-install,pre-upgrade
  helm.sh/hook-weight: "-3"
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}

{{- $v := include "tenure.values" . | fromYaml }}
{{- if $v.generate }}
{{- $name := include "tenure.name" . }}
{{- $users := prepend ($v.security.users | default list) "admin" | uniq }}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "tenure.certificatesMetadata" . | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "tenure.certificatesMetadata" . | nindent 2 }}
rules:
  # Kubernetes cannot restrict `create` to names.
  - {apiGroups: [""], resources: [secrets], verbs: [create]}
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, update]
    resourceNames:
      - {{ $name }}-tls-ca
      - {{ $name }}-tls-members
      {{- range $users }}
      - {{ $name }}-user-{{ . }}
      {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "tenure.certificatesMetadata" . | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}-certificates}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}-certificates, namespace: {{ quote .Release.Namespace }}}
---
# The Secrets that this Job writes are not part of the release, so no rollback or uninstallation deletes them.
apiVersion: batch/v1
kind: Job
metadata: {{- include "tenure.hookMetadata" (list . "-certificates" "pre-install,pre-upgrade" -2) | nindent 2 }}
spec:
  backoffLimit: 1
  activeDeadlineSeconds: 280
  ttlSecondsAfterFinished: 86400
  template:
    metadata: {{- include "tenure.jobPodMetadata" . | nindent 6 }}
    spec:
      {{- include "tenure.pod" . | nindent 6 }}
      serviceAccountName: {{ $name }}-certificates
      restartPolicy: Never
      containers:
        - name: generate
          {{- include "tenure.jobContainer" . | nindent 10 }}
          command:
            - tenured
            - cert
            - secrets
            - --prefix={{ $name }}
            - {{ print "--cluster=" .Values.security.cluster | quote }}
            - --members={{ max .Values.replicas .Values.founders }}
            {{- range include "tenure.dnsNames" . | splitList " " }}
            - {{ print "--name=" . | quote }}
            {{- end }}
            {{- range $users }}
            - --user={{ . }}
            {{- end }}
          volumeMounts:
            - {name: keys, mountPath: /tmp}
      volumes:
        - {name: keys, emptyDir: {medium: Memory}}
{{- end }}
