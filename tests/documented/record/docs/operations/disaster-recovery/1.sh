for id in 1 2 3; do
    ssh root@tenure-$id 'cat >> /etc/tenure/tenured.toml && systemctl reload tenured' <<END

[backup]
to = "/var/backups/tenure"
every = "1h"
keep = 24
END
done
timeout 60 sh -c 'until for id in 1 2 3; do ssh root@tenure-$id ls /var/backups/tenure; done | grep backup; do sleep 1; done'
