apt-get install -y ./tenure.deb
for id in 1 2 3; do
    scp tenure.deb root@tenure-$id:
    ssh root@tenure-$id apt-get install -y ./tenure.deb
done
