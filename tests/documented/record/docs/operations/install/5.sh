for id in 1 2 3; do
    ssh root@tenure-$id systemctl enable --now tenured
done
