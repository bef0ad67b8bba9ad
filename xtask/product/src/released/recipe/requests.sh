# Requests to the gateways, for fill.sh and read.sh.

# http METHOD ROUTE [OPTION...]: sends a request as the manager.
http() {
    local method=$1 route=$2; shift 2
    curl -q -sS --max-time 60 -H "Authorization: Bearer $(cat "$ATOMIX_TOKEN_FILE")" -X "$method" "$HTTP/v1/$route" "$@"
}

# in_session HALF METHOD ROUTE [OPTION...]: sends a request in the session that fill.sh has opened for a half.
in_session() { http "${@:2}" -H "Atomix-Session: $(cat "$OWN_DATA/$1.session")"; }

# etcd METHOD JSON [OPTION...]
etcd() {
    local method=$1 body=$2; shift 2
    curl -q -sS --max-time 60 "$ETCD/v3/$method" -d "$body" "$@"
}

b64() { printf %s "$1" | base64; }

await_gateways() {
    await curl -q -fs "$HTTP/ready"
    await etcd kv/range '{"key": "AA=="}' --fail
}

# Starts the restored cluster of one server in OWN_DATA, and points this shell's commands and requests at it. It uses the ports of
# the release on another loopback address, so that it has the same address at every start.
start_restored_cluster() {
    local listen gateway
    IFS=, read -r listen gateway _ < <(sed s/127.0.0.1/127.0.0.2/g "$RELEASE/cluster")
    command atomix serve --listen $listen --bootstrap $listen --http $gateway --data-dir "$OWN_DATA/restored" \
        --cluster-name released --longest-session-timeout 10s --log off &
    restored_server=$! ATOMIX_CLUSTER=$listen HTTP=http://$gateway
    await curl -q -fs "$HTTP/ready"
}

stop_restored_cluster() { kill $restored_server; wait $restored_server; }

# keyed_writes PATH COMMAND...: calls the command with each write that leaves a receipt. The last one is refused.
keyed_writes() {
    local at=$1; shift
    "$@" POST numbers/add$at/visits -H "Idempotency-Key: $at-add" -d 5
    "$@" PUT "maps/entry$at/prices?key=tea" -H "Idempotency-Key: $at-put" -d '{"cents": 300}'
    "$@" POST queues/push$at/outbox -H "Idempotency-Key: $at-push" -d '"ada@example.org"'
    "$@" POST queues/pop$at/outbox -H "Idempotency-Key: $at-pop"
    "$@" POST transactions -H "Idempotency-Key: $at-transaction" -d '{
        "read": [{"op": "long get", "path": "'$at'/visits"}],
        "then": [{"op": "long add", "path": "'$at'/visits", "value": 2}]}'
    "$@" PUT "maps/entry$at/prices?key=tea" -H "Idempotency-Key: $at-refused" -H 'If-None-Match: *' -d 0
}

# more_keyed_writes PATH COMMAND...: does the same for a large response, for task controls and for a write that keeps a TTL.
more_keyed_writes() {
    local at=$1; shift
    "$@" POST queues/pop$at/items -H "Idempotency-Key: $at-pop" | cksum
    "$@" POST "tasks/submit$at/tasks?key=once" -H "Idempotency-Key: $at-submit" -d '"once"'
    "$@" POST "tasks/abort$at/tasks?key=once" -H "Idempotency-Key: $at-abort"
    "$@" PUT "maps/entry$at/map?key=kept&keep_ttl=true" -H "Idempotency-Key: $at-put" -d 1
}
