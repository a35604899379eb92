for id in 1 2 3; do
    ssh root@tenure-$id systemctl start tenured
done
tenure cluster init
timeout 120 sh -c 'until tenure cluster health; do sleep 1; done'
tenure history drill
tenure acquire drill --holder after-the-restore --duration 15s --wait 1m
