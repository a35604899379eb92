tenure elect shop-address -n patroni --address 10.0.0.100/24 --dev eth0 \
    --check 'curl -fsS http://127.0.0.1:8008/primary' --check-failures 10
