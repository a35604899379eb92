#!/bin/sh
# Issues a client certificate for the example service, and copies it to a volume that holds no other key.
set -eu
cd /authority
tenured cert user --dir . --days 3650 --cluster compose example
# The service runs as another user, and reads these files through its group.
install -m 0640 ca.pem user-example.pem user-example.key /certificates
chmod 0750 /certificates
# The service `certificates` would copy these to the replicas at its next start.
rm user-example.pem user-example.key
