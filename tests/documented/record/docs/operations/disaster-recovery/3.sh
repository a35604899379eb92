for id in 1 2 3; do
    ssh root@tenure-$id sed -i /^bootstrap/d /etc/tenure/tenured.toml
    ssh root@tenure-$id 'systemctl stop tenured && mv /var/lib/tenure/data /var/lib/tenure/data.$(date +%s)'
done
