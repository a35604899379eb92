scp prod.backup root@tenure-1:/var/backups/tenure/
ssh root@tenure-1 chown tenure /var/backups/tenure/prod.backup
ssh root@tenure-1 runuser -u tenure -- tenured restore /var/backups/tenure/prod.backup --config /etc/tenure/tenured.toml
