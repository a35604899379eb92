API=${API:-http://127.0.0.1:7403}
LEASE=$API/v1/namespaces/default/leases/report

# Acquire a lease, and keep its fencing token.
TOKEN=$(curl -fsS "$LEASE/acquire" -d '{"holder": "web-1", "duration": "60s"}' | jq -er .granted.lease.token)

# Renew it. One request renews up to 10,000 holds.
curl -fsS "$API/v1/renew" -d '{"items": [{"token": '"$TOKEN"'}]}' | jq -e '.results[0].renewed'

# Publish other data under the same token.
curl -fsS "$API/v1/renew" -d '{"items": [{"token": '"$TOKEN"', "holderData": "'"$(printf 10.0.0.1:80 | base64)"'"}]}'

# Wait in the queue for a second. Each line tells the position, and the last one the result.
curl -fsSN "$LEASE/acquire" -d '{"holder": "web-2", "duration": "15s", "waitFor": "1s"}' | tail -n 1 | jq -e .denied

# Look at one lease, at many, and at the first event of a watch. curl ends with the message after it.
curl -fsS "$LEASE?includeQueue=true" | jq -er '.lease.holderData | @base64d'
curl -fsS "$API/v1/leases?allNamespaces=true&labelSelector=tenure.dev/identity=tenured"
{ curl -fsN "$API/v1/namespaces/default/watch?sendInitial=true" || true; } | jq -nec 'first(inputs.events[]?)'

# Release it, and see who held it.
curl -fsS "$LEASE/release" -d '{"token": '"$TOKEN"'}' | jq -e '.outcome == "RELEASED"'
curl -fsS "$LEASE/history" | jq -e '.holds[0]'
curl -fsS "$LEASE/why" | jq -er '.sentences[]'

# Declare labels and a holder, end the hold as an operator would, and delete the lease.
curl -fsS -X PUT "$LEASE" -d '{"labels": {"app": "web"}, "hold": {"holder": "web-3", "duration": "60s"}}'
curl -fsS -X POST "$LEASE/revoke" | jq -e .revokedToken
curl -fsS -X DELETE "$LEASE"

# See the members of the cluster.
curl -fsS "$API/v1/cluster?includeHealth=true" | jq -e .members
