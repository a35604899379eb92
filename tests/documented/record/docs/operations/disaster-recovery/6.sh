for id in 2 3; do
    ssh root@tenure-$id sed -i /^bootstrap/d /etc/tenure/tenured.toml
    ssh root@tenure-$id 'systemctl stop tenured && rm -r /var/lib/tenure/data'
done
