# An override file with two applications. Both run the CLI, which reads the same variables as the SDKs.
x-application: &application
  image: tenure:${TENURE_TAG}
  pull_policy: never
  entrypoint: [tenure]

services:
  # Follows docs/operations/containers.md.
  application:
    <<: *application
    user: "10001:10001"
    group_add: ["7400"]
    environment:
      TENURE_ENDPOINTS: tenure-1:7400,tenure-2:7400,tenure-3:7400
      TENURE_CA: /credentials/ca.pem
      TENURE_CERT: /credentials/user-application.pem
      TENURE_KEY: /credentials/user-application.key
    volumes:
      - tenure-application:/credentials:ro,nocopy
  # Up to 0.1.4, applications had to mount the replicas' volume.
  old-application:
    <<: *application
    environment:
      TENURE_ENDPOINTS: tenure-1:7400
      TENURE_CA: /certificates/ca.pem
      TENURE_CERT: /certificates/user-admin.pem
      TENURE_KEY: /certificates/user-admin.key
    volumes:
      - certificates:/certificates:ro
