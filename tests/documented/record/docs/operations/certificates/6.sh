tenured cert revoke
(for id in 1 2 3; do
    install_files tenure-$id tenure-ca/ca.crl ca.crl &&
    ssh root@tenure-$id "sed -i '/^\[security\]/a crl = \"/etc/tenure/ca.crl\"' /etc/tenure/tenured.toml" &&
    ssh root@tenure-$id runuser -u tenure -- tenured check-config --config /etc/tenure/tenured.toml &&
    timeout 120 sh -c 'until tenure cluster upgrade --check; do sleep 1; done' &&
    ssh root@tenure-$id systemctl restart tenured || exit
done)
timeout 120 sh -c 'until tenure cluster health; do sleep 1; done'
