apiVersion: apps/v1
kind: Deployment
metadata: {name: report}
spec:
  replicas: 2
  selector: {matchLabels: {app: report}}
  template:
    metadata: {labels: {app: report}}
    spec:
      terminationGracePeriodSeconds: 630
      containers:
        - name: report
          image: example.com/report:1
          command: [tenure, cron, report, "30 2 * * *", --catch-up=last, --drain=10m, "--", /usr/local/bin/report]
          env: [{name: TENURE_ENDPOINTS, value: "tenure:7400"}]
