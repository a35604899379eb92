timeout 120 sh -c 'until tenure cluster health; do sleep 1; done'
tenure cluster log-level debug --for 1m
ssh root@tenure-1 journalctl -u tenured -n 5 --no-pager
