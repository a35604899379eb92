{{- $security := .Values.security }}
{{- $memberSecrets := and (not $security.insecure) $security.memberTlsSecrets }}
{{- $sharedSecret := and (not $security.insecure) $security.existingSecret }}
{{- if not (or $security.insecure $memberSecrets $sharedSecret) }}
{{- fail "security.existingSecret or security.memberTlsSecrets must name the Secrets with the certificates of the members" }}
{{- end }}
{{- if and $memberSecrets (not (contains "{id}" (toString $memberSecrets))) }}
{{- fail "security.memberTlsSecrets must contain {id}, which stands for the node id, as in \"tenure-member-{id}\"" }}
{{- end }}
{{- $strategy := .Values.updateStrategy | default "RollingUpdate" }}
{{- if not (has $strategy (list "RollingUpdate" "OnDelete")) }}
{{- fail (printf "updateStrategy must be RollingUpdate or OnDelete, not %s" (toJson $strategy)) }}
{{- end -}}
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
  {{- if eq $strategy "OnDelete" }}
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
      annotations:
        # A new configuration restarts the pods, but a new number of replicas alone does not change this sum.
        checksum/config: {{ include "tenure.config" (list . 1) | sha256sum | quote }}
        {{- range $key, $value := .Values.podAnnotations }}
        {{ $key }}: {{ quote $value }}
        {{- end }}
    spec:
      {{- include "tenure.pod" . | nindent 6 }}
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
          {{- if .Values.antiAffinity.required }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - {{ toJson $term }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {{ toJson $term }}
          {{- end }}
      containers:
        - name: tenured
          {{- include "tenure.container" . | nindent 10 }}
          command: [tenured, serve, --config, "/etc/tenure/config/$(POD_NAME).toml"]
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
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
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
          volumeMounts:
            - {name: data, mountPath: /var/lib/tenure}
            - {name: config, mountPath: /etc/tenure/config, readOnly: true}
            {{- if $memberSecrets }}
            - {name: members, mountPath: /etc/tenure/members, readOnly: true}
            {{- end }}
            {{- if $sharedSecret }}
            # The whole Secret is mounted, because Kubernetes never updates a file that is mounted by subPath.
            - {name: secret, mountPath: /etc/tenure/secret, readOnly: true}
            {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ include "tenure.name" . }}
        {{- if $memberSecrets }}
        # All pods of a StatefulSet have the same volumes, so each gets the Secrets of all members.
        - name: members
          projected:
            defaultMode: 288
            sources:
              {{- range until (int .Values.replicas) }}
              {{- $id := add1 . }}
              - secret:
                  name: {{ replace "{id}" (toString $id) $memberSecrets | quote }}
                  # A new member whose certificate is not issued yet must not keep the others from starting.
                  optional: {{ gt $id (int $.Values.founders) }}
                  items:
                    {{- range list "tls.crt" "tls.key" "ca.crt" }}
                    - {key: {{ . }}, path: {{ $id }}/{{ . }}}
                    {{- end }}
              {{- end }}
        {{- end }}
        {{- if $sharedSecret }}
        - name: secret
          secret:
            secretName: {{ quote $sharedSecret }}
            # This is 0440 in octal.
            defaultMode: 288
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
