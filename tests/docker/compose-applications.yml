# An override file that follows docs/operations/containers.md. The CLI reads the same variables as the SDKs.
services:
  application:
    image: tenure:${TENURE_TAG}
    pull_policy: never
    entrypoint: [tenure]
    user: "10001:10001"
    group_add: ["7400"]
    environment:
      TENURE_ENDPOINTS: tenure-1:7400,tenure-2:7400,tenure-3:7400
      TENURE_CA: /credentials/ca.pem
      TENURE_CERT: /credentials/user-application.pem
      TENURE_KEY: /credentials/user-application.key
    volumes:
      - tenure-application:/credentials:ro,nocopy
