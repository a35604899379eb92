volumes:
  - name: tenure
    projected:
      sources:
        - serviceAccountToken: {audience: tenure, expirationSeconds: 3600, path: token}
