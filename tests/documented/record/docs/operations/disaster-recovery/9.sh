for id in 2 3; do
    ssh root@tenure-$id systemctl start tenured
    tenure cluster add-member $id tenure-$id:7401
done
timeout 120 sh -c 'until tenure cluster health; do sleep 1; done'
tenure history drill
