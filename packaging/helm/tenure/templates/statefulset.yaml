{{/*
Returns a readiness probe if this upgrade enables or disables TLS in one step. The first restarted pods then cannot talk
to the others, and the rollout would wait for them forever. So they count as ready until pod 1, the last, has switched.
*/}}
{{- define "tenure.tlsSwitchProbe" -}}
{{- $name := include "tenure.name" . }}
{{- $old := dig "data" (print $name "-1.toml") "" (lookup "v1" "ConfigMap" .Release.Namespace $name) }}
{{- $new := include "tenure.config" (list . 1 1) }}
{{- $hadTls := contains "\n[security]" $old }}
{{- if and $old (ne $hadTls (contains "\n[security]" $new)) (not (contains "mode = \"accept\"" (print $old $new))) }}
exec:
  command:
    - sh
    - -c
    - >-
      unset TENURE_CA TENURE_CERT TENURE_KEY; tenured health ||
      tenure cluster status --timeout 1s --endpoints {{ include "tenure.host" (list . 1) }}:7400
      {{- if $hadTls }} 2>&1 | grep 'requires TLS'{{ end }}
{{- end }}
{{- end }}

{{- $v := include "tenure.values" . | fromYaml -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "tenure.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "tenure.labels" . | nindent 4 }}
spec:
  serviceName: {{ include "tenure.name" . }}-members
  replicas: {{ int .Values.replicas }}
  # The number of a pod is its node id.
  ordinals: {start: 1}
  # A pod is ready only with a majority. If pods started in order, the first would wait for the second for ever.
  podManagementPolicy: Parallel
  {{- if $v.onDelete }}
  updateStrategy:
    type: OnDelete
    # Kubernetes has filled this in for the default strategy, and refuses to keep it beside another one.
    rollingUpdate: null
  {{- end }}
  selector:
    matchLabels: {{- include "tenure.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "tenure.selector" . | nindent 8 }}
        {{- include "tenure.podLabels" . | indent 8 }}
      annotations:
        # A new configuration restarts the pods, but a new number of replicas alone does not change this sum.
        checksum/config: {{ include "tenure.config" (list . 1 .Values.founders) | sha256sum | quote }}
        {{- include "tenure.podAnnotations" . | indent 8 }}
    spec:
      {{- include "tenure.pod" . | nindent 6 }}
      serviceAccountName: {{ quote .Values.serviceAccountName }}
      automountServiceAccountToken: {{ .Values.automountServiceAccountToken }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      # At SIGTERM, a replica hands over raft leadership and finishes its calls in less than 10 s.
      terminationGracePeriodSeconds: 15
      affinity:
        podAntiAffinity:
          {{- $selector := dict "matchLabels" (include "tenure.selector" . | fromYaml) }}
          {{- $term := dict "topologyKey" .Values.antiAffinity.topologyKey "labelSelector" $selector }}
          {{- if include "tenure.flag" .Values.antiAffinity.required }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - {{ toJson $term }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {{ toJson $term }}
          {{- end }}
      {{- if include "tenure.replacement" . }}
      initContainers:
        - name: prepare-data
          {{- include "tenure.container" . | nindent 10 }}
          {{- include "tenure.script" (list . "prepare-data") | nindent 10 }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: TMPDIR, value: /var/lib/tenure}
            - {name: REPLACEMENT, value: {{ include "tenure.replacement" . | quote }}}
            {{- include "tenure.clientEnv" . | indent 12 }}
          envFrom: {{ toJson .Values.envFrom }}
          resources: {{ toJson .Values.resources }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/tenure}
            - {name: marker, mountPath: /etc/tenure/marker, readOnly: true}
            {{- include "tenure.fileMounts" . | indent 12 }}
            {{- include "tenure.adminMount" . | indent 12 }}
      {{- end }}
      containers:
        - name: tenured
          {{- include "tenure.container" . | nindent 10 }}
          {{- if $v.manageMembers }}
          {{- include "tenure.script" (list . "serve") | nindent 10 }}
          {{- else }}
          command: [tenured, serve, --config, "/etc/tenure/config/$(POD_NAME).toml"]
          {{- end }}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            {{- if $v.hasOwnAdmin }}
            - {name: TENURE_ADMIN_CERTIFICATE, value: /etc/tenure/admin-certificate/admin.pem}
            {{- end }}
            {{- if or $v.manageMembers $v.generate }}
            - name: TENURE_ENDPOINTS
              value: $(POD_NAME).{{ include "tenure.name" . }}-members.{{ .Release.Namespace }}.svc:7400
            {{- include "tenure.clientEnv" . | indent 12 }}
            {{- end }}
          envFrom: {{ toJson .Values.envFrom }}
          resources: {{ toJson .Values.resources }}
          ports:
            - {name: client, containerPort: 7400}
            - {name: peer, containerPort: 7401}
            - {name: http, containerPort: 7402}
            - {name: kube, containerPort: 7403}
          # Only readiness depends on a majority. Restarting a replica that has none would not help it.
          startupProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            {{- include "tenure.tlsSwitchProbe" . | default "\nhttpGet: {path: /readyz, port: http}" | indent 12 }}
            periodSeconds: 2
            timeoutSeconds: 2
          volumeMounts:
            - {name: data, mountPath: /var/lib/tenure}
            - {name: config, mountPath: /etc/tenure/config, readOnly: true}
            {{- include "tenure.fileMounts" . | indent 12 }}
            {{- if $v.hasOwnAdmin }}
            - {name: admin-certificate, mountPath: /etc/tenure/admin-certificate, readOnly: true}
            {{- end }}
            {{- if $v.mountsAdmin }}
            {{- include "tenure.adminMount" . | indent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ include "tenure.name" . }}
        {{- if include "tenure.replacement" . }}
        - name: marker
          configMap: {name: {{ include "tenure.name" . }}-bootstrap, optional: true}
        {{- end }}
        {{- include "tenure.fileVolumes" (list . false) | indent 8 }}
        {{- if $v.hasOwnAdmin }}
        # The built-in policy gives all permissions to the user of this certificate. The volume does not have its key.
        - name: admin-certificate
          secret:
            secretName: {{ $v.security.adminTlsSecret | default $v.security.adminSecret | quote }}
            optional: true
            items:
              - {key: {{ ternary "user-admin.pem" "tls.crt" (empty $v.security.adminTlsSecret) }}, path: admin.pem}
        {{- end }}
        {{- if $v.mountsAdmin }}
        {{- include "tenure.adminVolume" (list . true) | indent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ quote .Values.storage.size }}
