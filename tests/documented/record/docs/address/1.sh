tenure elect web --address 10.0.0.100/24 --dev eth0 --listen 0.0.0.0:4040 \
    --check 'curl -fsS http://127.0.0.1:8080/ready'
