export TENURE_GUARD=$PWD/guard.sock
tenure guard &
tenure elect main --holder a & leader=$!
sleep 2
tenure elect main --holder b &
sleep 2
kill -9 "$leader"
sleep 1
tenure why main
