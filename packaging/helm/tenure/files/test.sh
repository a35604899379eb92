# shellcheck shell=sh
# `helm test`: every replica must be ready, and a client of the Service must acquire and release a lease.
attempts=60
for id in $NODE_IDS; do
    until tenured health --addr "$(host "$id"):7402"; do
        attempts=$((attempts - 1))
        [ "$attempts" -gt 0 ] || exit 1
        sleep 1
    done
done
if [ -z "$HAS_ACCESS" ]; then
    echo "All replicas are ready. No lease was tested, because that needs security.adminSecret or adminTlsSecret."
    exit 0
fi
tenure exec helm-test --endpoints "$(service)" --timeout 30s --wait 30s -- sh -c 'echo "Acquired a lease."' || exit 1
echo "Released the lease."
