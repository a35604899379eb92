tenured cert member --cluster prod --name 'tenure-{id}' 1 2 3
tenured cert user --cluster prod admin
for id in 1 2 3; do
    install_files tenure-$id tenure-ca/member-$id.pem member.pem tenure-ca/member-$id.key member.key
done
timeout 120 sh -c 'until tenure cluster health; do sleep 1; done'
