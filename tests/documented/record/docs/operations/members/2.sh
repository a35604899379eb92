scp tenure-new.deb root@tenure-4:
ssh root@tenure-4 apt-get install -y ./tenure-new.deb
tenured cert member --cluster prod --name 'tenure-{id}' 4
scp tenure-ca/ca.pem root@tenure-4:/etc/tenure/ca.pem
scp tenure-ca/member-4.pem root@tenure-4:/etc/tenure/member.pem
scp tenure-ca/member-4.key root@tenure-4:/etc/tenure/member.key
ssh root@tenure-4 'cd /etc/tenure && chgrp tenure ca.pem member.* && chmod 640 ca.pem member.*'
ssh root@tenure-1 cat /etc/tenure/tenured.toml |
    sed '/^bootstrap/d; /^\[\[members/,/^peer/d; s/^node_id = 1/node_id = 4/; s/tenure-1/tenure-4/' |
    ssh root@tenure-4 'cat > /etc/tenure/tenured.toml'
ssh root@tenure-4 systemctl enable --now tenured
