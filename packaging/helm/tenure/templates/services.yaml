# Clients use this Service, which leads only to replicas that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "tenure.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "tenure.labels" . | nindent 4 }}
spec:
  {{- with .Values.ipFamilyPolicy }}
  ipFamilyPolicy: {{ quote . }}
  {{- end }}
  selector: {{- include "tenure.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 7400}
    - {name: kube, port: 7403}
---
# This Service gives each replica its host name.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "tenure.name" . }}-members
  namespace: {{ quote .Release.Namespace }}
  labels: {{- include "tenure.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # Replicas become ready only after they have found each other.
  publishNotReadyAddresses: true
  {{- with .Values.ipFamilyPolicy }}
  ipFamilyPolicy: {{ quote . }}
  {{- end }}
  selector: {{- include "tenure.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 7400}
    - {name: peer, port: 7401}
    - {name: http, port: 7402}
    - {name: kube, port: 7403}
