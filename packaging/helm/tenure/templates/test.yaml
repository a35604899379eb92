apiVersion: v1
kind: Pod
metadata: {{- include "tenure.hookMetadata" (list . "-test" "test" 0) | nindent 2 }}
    {{- include "tenure.podAnnotations" . | indent 4 }}
spec:
  {{- include "tenure.pod" . | nindent 2 }}
  serviceAccountName: {{ quote .Values.serviceAccountName }}
  automountServiceAccountToken: false
  restartPolicy: Never
  containers:
    - name: test
      {{- include "tenure.jobContainer" . | nindent 6 }}
      {{- include "tenure.script" (list . "test") | nindent 6 }}
      env: {{- include "tenure.jobEnv" . | indent 8 }}
      {{- with include "tenure.adminMount" . }}
      volumeMounts: {{- indent 8 . }}
  volumes: {{- include "tenure.adminVolume" (list $ false) | indent 4 }}
      {{- end }}
