for id in 1 2 3; do
    ssh root@tenure-$id 'apt-get install -y logrotate &&
        cp /usr/share/tenure/logrotate /etc/logrotate.d/tenure-audit &&
        logrotate --force /etc/logrotate.d/tenure-audit'
done
