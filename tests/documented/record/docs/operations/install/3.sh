for id in 1 2 3; do
    scp tenure-ca/ca.pem root@tenure-$id:/etc/tenure/ca.pem
    scp tenure-ca/member-$id.pem root@tenure-$id:/etc/tenure/member.pem
    scp tenure-ca/member-$id.key root@tenure-$id:/etc/tenure/member.key
    ssh root@tenure-$id 'cd /etc/tenure && chgrp tenure ca.pem member.* && chmod 640 ca.pem member.*'
done
