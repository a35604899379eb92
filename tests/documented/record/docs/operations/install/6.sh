tenure context add prod --endpoints tenure-1:7400,tenure-2:7400,tenure-3:7400 \
    --ca tenure-ca/ca.pem --cert tenure-ca/user-admin.pem --key tenure-ca/user-admin.key
tenure whoami
tenure cluster init
for id in 1 2 3; do
    timeout 60 sh -c "until tenured health --addr tenure-$id:7402; do sleep 1; done"
done
tenure cluster status
