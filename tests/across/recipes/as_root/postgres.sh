#!/bin/sh
# The entry point of the stand-in for PostgreSQL's image. It sets the server up at its first start.
set -eu
data=/var/lib/postgresql/data
programs=$(echo /usr/lib/postgresql/*/bin)
as_postgres="setpriv --reuid postgres --regid postgres --init-groups"
install -d -o postgres -m 700 $data /run/postgresql
if [ ! -f $data/PG_VERSION ]; then
    echo "$POSTGRES_PASSWORD" >/tmp/password
    $as_postgres "$programs/initdb" --no-sync -D $data --pwfile=/tmp/password
    echo 'host all all all scram-sha-256' >>$data/pg_hba.conf
fi
exec $as_postgres "$programs/postgres" -D $data -c listen_addresses='*'
