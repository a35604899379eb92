tenure cluster add-member 4 tenure-4:7401
tenure context add prod --replace --endpoints tenure-1:7400,tenure-2:7400,tenure-4:7400 \
    --ca tenure-ca/ca.pem --cert tenure-ca/user-admin.pem --key tenure-ca/user-admin.key
timeout 120 sh -c 'until tenure cluster health; do sleep 1; done'
