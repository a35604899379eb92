tenured cert init --dir new-ca
tenured cert revoke --dir new-ca
tenured cert revoke --dir tenure-ca
cat tenure-ca/ca.pem new-ca/ca.pem > both.pem
cat tenure-ca/ca.crl new-ca/ca.crl > both.crl
for id in 1 2 3; do
    install_files tenure-$id both.pem ca.pem
    install_files tenure-$id both.crl ca.crl
done
export TENURE_CA=$PWD/both.pem
tenure cluster health
