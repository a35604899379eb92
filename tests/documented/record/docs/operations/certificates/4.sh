tenured cert member --dir new-ca --cluster prod --name 'tenure-{id}' 1 2 3
tenured cert user --dir new-ca --cluster prod admin
for id in 1 2 3; do
    install_files tenure-$id new-ca/member-$id.pem member.pem new-ca/member-$id.key member.key
done
mv -T tenure-ca old-ca && mv -T new-ca tenure-ca
tenure cluster health
