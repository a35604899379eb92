tenured cert revoke tenure-ca/user-alice.pem
for id in 1 2 3; do
    install_files tenure-$id tenure-ca/ca.crl ca.crl
done
tenure cluster health
