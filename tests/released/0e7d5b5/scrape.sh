# Saves openapi.json and metrics.txt of the binary in the PATH. It starts servers at some of the free ADDRESSES.
unset ATOMIX_TOKEN_FILE
read -r dev listen http admin etcd _ <<<"$ADDRESSES"
get() { curl -q -fsS --max-time 60 "$@"; }

# Only `atomix dev` has the routes below /v1/dev.
command atomix dev --http $dev >/dev/null 2>&1 &
await get http://$dev/v1/openapi.json -o openapi.json

# Some metrics need TLS, and some appear only after their first event.
{
    command atomix cert init metrics
    command atomix cert server $listen --host ${http%:*} --out server
    command atomix cert client operator
} >/dev/null 2>&1
command atomix serve --listen $listen --bootstrap $listen --data-dir data --admin $admin --http $http --etcd-listen $etcd \
    --tls-ca ca.pem --tls-cert server.pem --tls-key server.key --http-cert server.pem --http-key server.key \
    --etcd-cert server.pem --etcd-key server.key --etcd-client-ca ca.pem --etcd-default-client guest --log-format json 2>/dev/null &
operator=(--cacert ca.pem --cert operator.pem --key operator.key)
await get "${operator[@]}" https://$http/ready
await get "${operator[@]}" https://$etcd/v3/kv/put -d '{"key": "YQ=="}'
# The revision is in the future.
get "${operator[@]}" https://$etcd/v3/kv/range -d '{"key": "YQ==", "revision": 1000}' 2>/dev/null && fail "etcd's call has not failed"
get "${operator[@]}" https://$http/v1/tasks/submit/mails -d '"ada@example.org"' >/dev/null
atomix backup atomix.backup --cluster $listen --tls-ca ca.pem --tls-cert operator.pem --tls-key operator.key >/dev/null 2>&1

# Gauges follow within about a second.
has_gauges() {
    get http://$admin/metrics -o metrics.txt || return
    for gauge in 'etcd_revision [2-9]' 'ready.* 1$' 'queue_waiting_tasks.* 1$' backup_age_seconds; do
        grep -q "^atomix_$gauge" metrics.txt || return
    done
}
await has_gauges
