for id in 1 2 3; do
    install_files tenure-$id tenure-ca/ca.pem ca.pem
    install_files tenure-$id tenure-ca/ca.crl ca.crl
done
unset TENURE_CA
tenure cluster health
timeout 120 sh -c 'until tenure cluster upgrade --check; do sleep 1; done'
