tenure cluster backup --stale before-recovery.backup
ssh root@tenure-1 systemctl stop tenured
ssh root@tenure-1 runuser -u tenure -- tenured recover --config /etc/tenure/tenured.toml --preview
