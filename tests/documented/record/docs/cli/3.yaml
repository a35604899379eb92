apiVersion: tenure.dev/v1
kind: Lease
metadata:
  name: report-job
  namespace: default          # defaults to the value of -n
  labels: {app: reports}
  annotations: {owner: data-team}
spec:
  retention: forever          # or 1h, to delete the lease after an hour without a holder
  holder: worker-1            # optional: this field and the next two grant the lease
  duration: 60s
  holderData: 10.0.0.7:8080
