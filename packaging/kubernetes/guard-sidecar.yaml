# An application with `tenure guard` as a sidecar, for Kubernetes 1.29 and later. See docs/guard.md.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: app
spec:
  replicas: 2
  selector:
    matchLabels: {app: app}
  template:
    metadata:
      labels: {app: app}
    spec:
      # The guard must see the children of the application, unless that is PID 1 of its container.
      shareProcessNamespace: true
      securityContext:
        # Both containers need the same user and group.
        runAsUser: 7400
        runAsGroup: 7400
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        - name: guard
          image: registry.example.com/tenure:0.2.0
          command: [tenure, guard]
          # This makes it a sidecar: it starts before the application, and stops after it.
          restartPolicy: Always
          env: &environment
            - {name: TENURE_GUARD, value: /run/tenure-guard/guard.sock}
            - {name: TENURE_ENDPOINTS, value: "tenure.tenure.svc:7400"}
            - {name: TENURE_CA, value: /credentials/ca.crt}
            - {name: TENURE_CERT, value: /credentials/tls.crt}
            - {name: TENURE_KEY, value: /credentials/tls.key}
          volumeMounts: &mounts
            - {name: guard, mountPath: /run/tenure-guard}
            - {name: credentials, mountPath: /credentials, readOnly: true}
          # A CPU limit would throttle the guard just when it is needed.
          resources:
            requests: {cpu: 10m, memory: 32Mi}
          securityContext: &confinement
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
      containers:
        # Replace the image and the command with your application's.
        - name: app
          image: registry.example.com/tenure:0.2.0
          command: [tenure, elect, main]
          env: *environment
          volumeMounts: *mounts
          securityContext: *confinement
      volumes:
        - name: guard
          emptyDir: {medium: Memory, sizeLimit: 1Mi}
        - name: credentials
          secret: {secretName: app-tenure}
