grpcurl -cacert "$TENURE_CA" -cert "$TENURE_CERT" -key "$TENURE_KEY" \
    127.0.0.1:7400 tenure.v1.AccessService/WhoAmI
grpcurl -cacert "$TENURE_CA" -H "authorization: Bearer $(cat "$TENURE_TOKEN_FILE")" \
    127.0.0.1:7400 tenure.v1.AccessService/WhoAmI
