tenure cluster backup before-upgrade.backup
apt-get install -y ./tenure-new.deb
(for id in 1 2 3; do
    scp tenure-new.deb root@tenure-$id: &&
    ssh root@tenure-$id apt-get install -y ./tenure-new.deb &&
    ssh root@tenure-$id runuser -u tenure -- tenured check-config --config /etc/tenure/tenured.toml &&
    timeout 120 sh -c 'until tenure cluster upgrade --check; do sleep 1; done' &&
    ssh root@tenure-$id systemctl restart tenured || exit
done)
timeout 120 sh -c 'until tenure cluster upgrade --check; do sleep 1; done'
