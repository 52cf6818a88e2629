#!/bin/sh
# start.sh namesrv|broker|proxy: adds the pod's identity and the secrets to the configuration, and runs the server.
# Secrets pass only through shell builtins and pipes, so they appear on no command line.
set -eu
secrets=/etc/ringmq/auth
file=/run/ringmq/$1.conf

# Escapes a secret for a JSON string.
secret() {
    value=$(sed 's/[\\"]/\\&/g' "$secrets/$1")
    case $value in
    "" | *[![:print:]]*)
        echo "start.sh: the Secret's key $1 is missing or invalid; fix: set it to one line of printable ASCII" >&2
        exit 253
        ;;
    esac
    printf '%s' "$value"
}

property() {
    printf '%s=%s\n' "$1" "$2" | sed 's/\\/\\\\/g'
}

server=
if [ -d "$secrets" ]; then
    server="\"accessKey\":\"server\",\"secretKey\":\"$(secret server-secret)\""
    if [ -f "$secrets/accepted-server-secret" ]; then
        server="$server,\"acceptedSecretKey\":\"$(secret accepted-server-secret)\""
    fi
fi

# The file is read-only, so the servers save runtime changes as overrides on the persistent volume.
rm -f "$file"
(
    umask 277
    exec >"$file"
    if [ "$1" = proxy ]; then
        echo "{"
        [ -z "$server" ] || printf '"innerClientAuthenticationCredentials": {%s},\n' "$server"
        sed 1d /etc/ringmq/config/server.conf
        exit
    fi
    cat /etc/ringmq/config/server.conf
    [ -z "$server" ] || property innerClientAuthenticationCredentials "{$server}"
    if [ "$1" = namesrv ]; then
        property controllerDLegerSelfId "n${POD_NAME##*-}"
        exit
    fi
    property brokerIP1 "$POD_NAME.$POD_DOMAIN"
    {{- if (.Values.external).enabled }}
    # The host and the port of this pod's Service in external.yaml.
    host=$(echo "$EXTERNAL_HOST" | sed "s/POD_NAME/$POD_NAME/g; s/.*:.*/[&]/")
    property advertisedListeners "external:$host:$((EXTERNAL_PORT + 4 * ${POD_NAME##*-}))"
    {{- end }}
    if [ -n "$server" ]; then
        password=$(secret admin-password)
        property initAuthenticationUser "{\"username\":\"$ADMIN_USER\",\"password\":\"$password\"}"
    fi
)
[ "$1" != proxy ] || exec mqproxy -pc "$file"
exec "mq$1" -c "$file"
