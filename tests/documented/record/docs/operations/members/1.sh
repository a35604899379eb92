ssh root@tenure-3 systemctl disable --now tenured    # if you still reach it
tenure cluster remove-member 3
