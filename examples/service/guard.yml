# Adds `tenure guard` to the example service, so that a crashed leader is replaced within milliseconds (docs/guard.md):
#
#   docker compose -f docker-compose.yml -f examples/service/guard.yml --profile example up --wait
services:
  # One guard serves all instances on this host. It has their user and credentials, but its own container.
  example-guard:
    profiles: [example]
    image: tenure:${TENURE_TAG:-local}
    pull_policy: never
    entrypoint: [tenure, guard]
    user: "10001:10001"
    group_add: ["7400"]
    # The guard must see the children of the application, unless that is PID 1 of its container.
    pid: host
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    restart: unless-stopped
    depends_on:
      example-credentials: {condition: service_completed_successfully}
    environment:
      TENURE_GUARD: /run/tenure-guard/guard.sock
      TENURE_ENDPOINTS: tenure-1:7400,tenure-2:7400,tenure-3:7400
      TENURE_CA: /credentials/ca.pem
      TENURE_CERT: /credentials/user-example.pem
      TENURE_KEY: /credentials/user-example.key
    healthcheck:
      test: [CMD, test, -S, /run/tenure-guard/guard.sock]
      interval: 1s
    volumes:
      - example-credentials:/credentials:ro
      - example-guard:/run/tenure-guard
  example:
    depends_on:
      example-guard: {condition: service_started}
    environment:
      TENURE_GUARD: /run/tenure-guard/guard.sock
    volumes:
      - example-guard:/run/tenure-guard

volumes:
  # The socket's directory, which only the application's user can enter.
  example-guard:
    driver_opts: {type: tmpfs, device: tmpfs, o: "size=1m,uid=10001,gid=10001,mode=0700"}
