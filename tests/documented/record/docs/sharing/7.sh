API=${API:-http://127.0.0.1:7403}
LEASES=$API/v1/namespaces/default/leases

# With curl and jq, take two of eight places. The grant is the sublease pool:0. A reader sends "share": {}.
TOKEN=$(curl -fsS "$LEASES/pool/acquire" -d '{"holder": "web-1", "duration": "60s", "share": {"limit": 8, "weight": 2}}' |
    jq -er .granted.lease.token)
curl -fsS "$LEASES?subleasesOf=pool" | jq -ec '.leases[] | {number, holder, state, share}'
curl -fsS "$LEASES/pool/release" -d '{"token": '"$TOKEN"'}' | jq -e '.outcome == "RELEASED"'
# Hold a lease with a priority, be asked to yield, and step down.
TOKEN=$(curl -fsS "$LEASES/primary/acquire" -d '{"holder": "web-1", "duration": "60s", "priority": 5, "drain": "20s"}' |
    jq -er .granted.lease.token)
curl -fsS "$LEASES/primary/yield" -d '{"token": '"$TOKEN"', "drain": "30s"}' | jq -e .yieldingToken
curl -fsS "$API/v1/renew" -d '{"items": [{"token": '"$TOKEN"'}]}' | jq -e '.results[0].renewed.yieldIn'
curl -fsS "$LEASES/primary/release" -d '{"token": '"$TOKEN"', "successor": "web-2"}' | jq -e '.outcome == "RELEASED"'
