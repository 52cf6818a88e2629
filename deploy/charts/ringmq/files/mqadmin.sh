#!/bin/sh
# Runs mqadmin in a broker's pod as the administrator.
set -eu
if [ -d /etc/ringmq/auth ]; then
    RINGMQ_SECRET_KEY=$(cat /etc/ringmq/auth/admin-password)
    export RINGMQ_ACCESS_KEY="$ADMIN_USER" RINGMQ_SECRET_KEY
fi
if [ -d /etc/ringmq/tls ]; then
    export RINGMQ_TLS=true RINGMQ_TLS_CONFIG=/etc/ringmq/config/tls.properties
fi
exec mqadmin "$@"
