# Has written this release's data. `cargo xtask released record` runs it twice: with HALF=early before a snapshot, and with HALF=late
# into the log after it. BINARY_<release> is the binary of an earlier release, and SPARE_ADDRESS is free for a further server.
. "$RELEASE/requests.sh"
at=/$HALF century=36500d

# Runs a client until it has printed a line, and then ends it with SIGTERM.
until_it_prints() {
    command atomix "$@" >printed 2>/dev/null &
    await test -s printed
    kill $!; wait $! || true; rm printed
}

# Prints a field of the JSON in the standard input.
field() { sed -E 's/.*"'$1'":"?([^",}]*).*/\1/'; }

rules() {
    if [ $HALF = early ]; then
        atomix permit token add operator >"$RELEASE/operator.token" 2>/dev/null
        export ATOMIX_TOKEN_FILE=$RELEASE/operator.token
        atomix permit add operator manage / --and anonymous write /.atomix/etcd 2>/dev/null
        atomix map put /private/map a b
    fi
    atomix permit add anonymous write,own $at
    atomix permit token add reader-$HALF 2>/dev/null
    atomix permit add reader-$HALF read $at/text
}

# A learner joins, and is removed. The cluster records its directory, because it has started from seeds in between.
members() {
    command atomix serve --listen "$SPARE_ADDRESS" --join "$ATOMIX_CLUSTER" --as learner --data-dir learner --log off &
    is_learner() { atomix member list | grep -F "$SPARE_ADDRESS" | grep learner; }
    await is_learner
    kill $!; wait $! || true
    command atomix serve --listen "$SPARE_ADDRESS" --seeds "$ATOMIX_CLUSTER" --zone rack-2 --data-dir learner --log off 2>/dev/null &
    is_ready() { atomix status --cluster "$SPARE_ADDRESS" --json | grep '"ready": true'; }
    await is_ready
    await atomix member remove "$SPARE_ADDRESS"
    kill $! 2>/dev/null || true; wait $! || true
}

collections() {
    local i
    for i in 1 2 3 10 11; do atomix map put $at/text user-$i "Ünïcödé $i"; done
    atomix map put $at/text empty ""; atomix map put $at/text "a key/with spaces" $'two\nlines'
    atomix map put $at/text lasting "for a century" --ttl $century
    atomix map remove $at/text user-2; atomix map put $at/text user-3 replaced
    atomix map put $at/json 5 '{"a":[1,-2,0.5,null,true],"b":{"c":"d"}}' --json
    atomix map put $at/json '["eu",-1]' 18446744073709551615 --json --ttl $century
    atomix map put $at/emptied a b; atomix map remove $at/emptied a
    atomix map put $at/deleted a b; atomix delete $at/deleted
    printf "$(printf '\\%o' {0..255})" >bytes; atomix map put $at/bytes all --file bytes
    atomix set add $at/set ada; atomix set add $at/set bob --ttl $century; atomix set add $at/set 7 --json
    atomix multimap put $at/multimap web a:80; atomix multimap put $at/multimap web b:80 --ttl $century
    atomix value set $at/value text; atomix value set $at/cleared text; atomix value clear $at/cleared
    atomix long set $at/long 9223372036854775000; atomix long add $at/long 7
    for i in one two three; do atomix queue push $at/items $i; done; atomix queue pop $at/items
    atomix ids next $at/ids >>"$RELEASE/ids"
    UNDER=$at compat-calls write-stored
    # A client of the first release creates the kinds of that release.
    "$BINARY_277bec3" map put $at/legacy-map a b --timeout 60s
    "$BINARY_277bec3" lock run $at/legacy-lock --timeout 60s -- true
}

coordination() {
    atomix latch count-down $at/latch --count 5 --by 2; atomix latch count-down $at/open-latch --count 1
    atomix group join $at/members --id web-1 --data a:80 -- true
    atomix semaphore set $at/permits --permits 5
    atomix shards set $at/regions --names eu,us,asia
    until_it_prints shards run $at/partitions --shards 4 --member web-1 --data a:80 --restart-grace 7d --release v1 -- sh -c 'echo; sleep 600'
}

tasks() {
    atomix tasks configure $at/mails --attempts 2 --backoff 7d --patience 1h --time-limit 2h --capacity 100
    atomix tasks submit $at/mails dead@example.org --key dead
    atomix tasks run $at/mails --dead-on 65 --keep-stderr -- sh -c 'echo "no such address" >&2; exit 65' 2>/dev/null || [ $? = 65 ]
    atomix tasks submit $at/mails failed@example.org --key failed
    atomix tasks run $at/mails -- false 2>/dev/null || [ $? = 1 ]
    atomix tasks submit $at/mails delayed@example.org --delay $century --key delayed
    atomix tasks submit $at/mails cancelled@example.org --key cancelled; atomix tasks cancel $at/mails --key cancelled
    atomix tasks submit $at/mails ordinary@example.org; atomix tasks submit $at/mails urgent@example.org --priority 5

    atomix tasks configure $at/ordered --rate-limit 100/h --backoff 7d
    for task in first second; do atomix tasks submit $at/ordered $task --group ada --header trace=$task; done
    atomix tasks run $at/ordered -- false 2>/dev/null || [ $? = 1 ]
    atomix tasks pause $at/ordered

    # A stop uses up a single attempt, and a rerun replaces the value of a waiting task.
    atomix tasks configure $at/once --attempts 1; atomix tasks submit $at/once interrupted
    until_it_prints tasks work $at/once --stop-timeout 100ms -- sh -c 'echo; sleep 600'
    for task in outdated latest; do atomix tasks submit $at/once $task --key report --rerun 2>/dev/null; done

    has_task() { atomix tasks show $at/jobs --key $1; }
    command atomix tasks schedule $at/jobs often digest --every 1s --key often >/dev/null 2>&1 & local often=$!
    command atomix tasks schedule $at/jobs cron report --cron '* * * * * *' --time-zone Europe/Berlin --key cron >/dev/null 2>&1 &
    await has_task often; await has_task cron
    kill $often $!; wait $often $! || true
}

# A queue remembers an import, so that a repeat adds no task.
imported_tasks() {
    cat >"$OWN_DATA/$HALF.jsonl" <<END
{"type":"task","path":"$at/imported","value":"revived","dead":true,"attempts":1}
{"type":"task","path":"$at/imported","value":"grouped","group":"ada","headers":[["trace","7"]],"origin":"a:2"}
END
    atomix import "$OWN_DATA/$HALF.jsonl" 2>/dev/null
    atomix tasks revive $at/imported --all; atomix tasks discard $at/imported --all
}

# The cluster keeps the session of a caller over HTTP. It holds a grant of each kind, and has ended one take.
http_session() {
    local under=/over-http$at id task
    id=$(http POST sessions --fail -d '{"ttl_ms": 3600000, "label": "report", "program": "report.py", "host": "web-1", "pid": 7}')
    field session <<<"$id" >"$OWN_DATA/$HALF.session"
    in_session $HALF PUT "locks/holder$under/lock?wait_ms=30000" --fail
    in_session $HALF PUT "semaphores/holder$under/semaphore?permits=3&count=2" --fail
    in_session $HALF PUT elections/leader$under/election --fail -d '{"data": "10.0.0.7:80"}'
    in_session $HALF PUT groups/members$under/group --fail -d '{"data": {"cores": 4}}'
    for task in ended running; do atomix tasks submit $under/tasks $task --key $task; done
    task=$(in_session $HALF POST tasks/take$under/tasks --fail -H "Idempotency-Key: ended")
    in_session $HALF POST "tasks/done$under/tasks?grant=$(field grant <<<"$task")" --fail
    in_session $HALF POST tasks/take$under/tasks --fail -H "Idempotency-Key: running"
    atomix tasks submit $under/tasks again --key running --rerun
}

# That caller completes one task in a transaction, and fails another. The queue remembers the failures of a live worker.
http_worker() {
    local queue=$at/invoices task
    take() { atomix tasks submit $queue $1 >/dev/null; in_session $HALF POST tasks/take$queue --fail -H "Idempotency-Key: $1"; }
    atomix tasks configure $queue --backoff 7d
    task=$(take billed)
    http POST transactions --fail -d '{"then": [{"op": "long add", "path": "'$at'/billed", "value": 3},
        {"op": "tasks done", "path": "'$queue'", "token": "'$(field token_text <<<"$task")'"}]}'
    http POST "tasks/submit$at/tracked?keep_outcome=true" --fail -d '"awaited"' | field id >"$OWN_DATA/$HALF.task"
    task=$(take failed)
    in_session $HALF POST "tasks/fail$queue?grant=$(field grant <<<"$task")" --fail -d '{"error": "no such account"}'
}

# That caller takes its lock again, and passes a waiter that has stopped asking. An absence lasts 2 s, so only the log has one.
absent_caller() {
    local lock=locks/holder/over-http$at/lock grant
    http POST sessions --fail | field session >"$OWN_DATA/absent.session"
    grant=$(in_session $HALF PUT $lock --fail | field grant)
    in_session absent PUT "$lock?wait_ms=200" | grep '"status":409'
    in_session $HALF DELETE "$lock?grant=$grant" --fail; in_session $HALF PUT $lock --fail
    in_session absent DELETE sessions/current --fail; rm "$OWN_DATA/absent.session"
}

# The cluster keeps an ended hold, and the time of the last backup. A backup takes a snapshot, so only the early half has one.
records() {
    atomix upgrade hold --for 7d; atomix upgrade finish
    if [ $HALF = early ]; then atomix backup early.backup 2>/dev/null; fi
}

# A member of shards fails until its shard has passed a trial at the other member. Both members run on after this script.
sick_member() {
    local run=(command atomix shards run /sick$at --shards 2 --restart-grace 7d --session-timeout 30s)
    shows() { atomix shards status /sick$at --json | grep "$1"; }
    "${run[@]}" --member sound -- sleep 600 2>/dev/null &
    await shows sound
    "${run[@]}" --member sick -- false 2>/dev/null &
    await shows '"suspension":"'
}

transactions() {
    local order='{
        "if": [{"op": "map absent", "path": "'$at'/orders", "key": 7}],
        "then": [{"op": "map put", "path": "'$at'/orders", "key": 7, "value": {"apples": 3}, "ttl": "'$century'"},
                 {"op": "long add", "path": "'$at'/sold", "value": 3},
                 {"op": "set add", "path": "'$at'/set", "value": "transacted"},
                 {"op": "multimap put", "path": "'$at'/multimap", "key": "db", "value": "c:5432"},
                 {"op": "value set", "path": "'$at'/last-order", "value": 7, "ttl": "'$century'"},
                 {"op": "queue push", "path": "'$at'/items", "value": "transacted"},
                 {"op": "tasks submit", "path": "'$at'/to-ship", "value": 7, "key": "7"},
                 {"op": "topic publish", "path": "'$at'/news", "value": 7}]}'
    atomix txn "$order"
    # These two change nothing: a condition is unmet, and the second effect overflows.
    atomix txn "$order" 2>/dev/null || [ $? = 10 ]
    atomix txn '{"then": [{"op": "long add", "path": "'$at'/sold", "value": 1},
        {"op": "long add", "path": "'$at'/long", "value": 1000}]}' 2>/dev/null || [ $? = 1 ]
    keyed_writes $at http
}

etcd_store() {
    local lease=$([ $HALF = early ] && echo 10 || echo 20) answer
    key() { b64 "$HALF/$1"; }
    put() { etcd kv/put '{"key": "'$(key $1)'", "value": "'$(b64 $2)'", "lease": '${3:-0}'}' --fail; }
    put plain first
    answer=$(put plain second)
    # The early half loses its first revisions, and keeps the rest.
    if [ $HALF = early ]; then etcd kv/compaction "{$(grep -o '"revision":"[0-9]*"' <<<"$answer")}" --fail; fi
    put plain third; put deleted gone
    etcd kv/deleterange '{"key": "'$(key deleted)'"}' --fail
    etcd kv/txn '{"compare": [{"key": "'$(key plain)'", "target": "VERSION", "version": 3}], "success": [
        {"request_put": {"key": "'$(key one)'", "value": "AP8="}}, {"request_put": {"key": "'$(key two)'"}}]}' --fail
    # This branch has more than 128 steps.
    etcd kv/txn '{"success": ['"$(printf '{"request_range": {"key": "AA=="}},%.0s' {1..128})"'
        {"request_put": {"key": "'$(key last-step)'"}}]}' --fail
    etcd lease/grant '{"ID": '$lease', "TTL": 3000000000}' --fail; put leased lasting $lease
    etcd lock/lock '{"name": "'$(key lock)'", "lease": '$lease'}' --fail
    etcd lease/grant '{"ID": '$((lease + 1))', "TTL": 3600}' --fail; put revoked gone $((lease + 1))
    etcd lease/revoke '{"ID": '$((lease + 1))'}' --fail
}

# The cluster keeps the reason why this session has ended.
ended_session() {
    command atomix lock run $at/ended --session-timeout 2s -- sh -c 'echo; sleep 600' >printed 2>/dev/null &
    await test -s printed
    atomix session end "$(atomix lock status $at/ended | sed -n 's/^held by session \([0-9]*\).*/\1/p')" 2>/dev/null
    wait $! || true; rm printed
}

# All of this ends by itself within a minute after the start.
passing_state() {
    compat-orders hold $at/held >holding &
    await test -s holding
    local lease=$([ $HALF = early ] && echo 19 || echo 29) seconds=$([ $HALF = early ] && echo 45 || echo 10)
    atomix map put /expiring $HALF a --ttl ${seconds}s
    etcd lease/grant '{"ID": '$lease', "TTL": '$seconds'}' --fail
    etcd kv/put '{"key": "'$(b64 expiring/$HALF)'", "lease": '$lease'}' --fail
}

await_gateways
rules; members; collections; coordination; tasks; imported_tasks; transactions; etcd_store; ended_session
http_session; http_worker; absent_caller; records
compat-fleet write-stored "$OWN_DATA/fleet" $at
compat-orders write-stored "$OWN_DATA/halls" $at
if [ $HALF = late ]; then
    atomix map put /early/text user-10 "changed after the snapshot"; atomix map remove /early/text user-11
    etcd kv/put '{"key": "'$(b64 early/one)'", "value": "'$(b64 changed)'"}' --fail
    next_token /more/lock >"$RELEASE/token"
fi
sick_member; passing_state
