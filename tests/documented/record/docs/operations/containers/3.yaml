services:
  app:
    image: YOUR-IMAGE
    depends_on: [tenure-1, tenure-2, tenure-3]
    group_add: ["7400"]  # lets a non-root user read the files
    environment:
      TENURE_ENDPOINTS: tenure-1:7400,tenure-2:7400,tenure-3:7400
      TENURE_URLS: https://tenure-1:7403,https://tenure-2:7403,https://tenure-3:7403
      TENURE_CA: /credentials/ca.pem
      TENURE_CERT: /credentials/user-application.pem
      TENURE_KEY: /credentials/user-application.key
    volumes:
      - tenure-application:/credentials:ro,nocopy
