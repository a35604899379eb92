apiVersion: cert-manager.io/v1
kind: Certificate
metadata: {name: tenure-member-1, namespace: tenure}
spec:
  secretName: tenure-member-1
  issuerRef: {name: YOUR-ISSUER}
  uris: ["tenure://prod/member/1"]
  dnsNames: [tenure-1.tenure-members.tenure.svc, tenure-members.tenure.svc, localhost,
             tenure, tenure.tenure, tenure.tenure.svc, tenure.tenure.svc.cluster.local]
  usages: [digital signature, server auth, client auth]
