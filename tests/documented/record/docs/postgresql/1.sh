/usr/bin/python3 -m venv /opt/patroni
/opt/patroni/bin/pip install --quiet './sdk/python[patroni]' psycopg2-binary
/opt/patroni/bin/tenure-patroni register
