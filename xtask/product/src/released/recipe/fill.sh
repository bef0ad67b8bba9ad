# Has written this release's data. `cargo xtask released record` runs it twice: with HALF=early before a snapshot, and with HALF=late
# into the log after it. SPARE_ADDRESS is free for a further server.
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

# A change to the ACL takes a snapshot, so the early half adds the rules for both halves.
rules() {
    if [ $HALF = late ]; then return; fi
    atomix permit token add operator >"$RELEASE/operator.token" 2>/dev/null
    export ATOMIX_TOKEN_FILE=$RELEASE/operator.token
    atomix permit add operator manage / --and anonymous write /.atomix/etcd 2>/dev/null
    atomix map put /private/map a b
    for half in early late; do
        atomix permit add anonymous write,own /$half
        atomix permit token add reader-$half 2>/dev/null
        atomix permit add reader-$half read /$half/text
    done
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
    # Only an import can still create the first release's type of map.
    echo '{"type":"legacy-map","path":"'$at'/legacy-map","key":{"$encoded":"AWE="},"value":{"$encoded":"AWI="}}' >legacy.jsonl
    atomix import legacy.jsonl 2>/dev/null
}

coordination() {
    atomix latch count-down $at/latch --count 5 --by 2; atomix latch count-down $at/open-latch --count 1
    atomix group join $at/members --id web-1 --data a:80 -- true
    atomix semaphore set $at/permits --permits 5
    atomix rate-limiter acquire $at/limits ada --rate 1/8760h --burst 5 --cost 2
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

    # A rerun gives the waiting task the earlier due time and the higher priority.
    atomix tasks submit $at/rerun routine --key sync --rerun --delay $century
    atomix tasks submit $at/rerun urgent --key sync --rerun --priority 5 2>/dev/null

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
    task=$(take failed)
    in_session $HALF POST "tasks/fail$queue?grant=$(field grant <<<"$task")" --fail -d '{"error": "no such account"}'
}

# open_session NAME [TTL_MS]: opens a session for `in_session NAME`.
open_session() { http POST sessions --fail -d '{"ttl_ms": '${2:-3600000}'}' | field session >"$OWN_DATA/$1.session"; }
close_session() { in_session $1 DELETE sessions/current --fail; rm "$OWN_DATA/$1.session"; }

# take_task SESSION QUEUE: prints the task that the session gets, or nothing if it gets none.
take_task() { in_session $1 POST "tasks/take$2?wait_ms=500" --fail -H "Idempotency-Key: $HALF-$SRANDOM"; }

# fail_task SESSION QUEUE: takes a task, if the session gets one, and fails it.
fail_task() {
    local task
    task=$(take_task $1 $2)
    [ -z "$task" ] || in_session $1 POST "tasks/fail$2?grant=$(field grant <<<"$task")" --fail -d '{"error": "failed at '$1'"}'
}

# complete_task QUEUE TASK: completes a task in a transaction that also adds it to the set QUEUE-done. If a replay hands out another
# task or another token, it rejects the transaction, and the set shows that.
complete_task() {
    http POST transactions --fail -d '{"then": [{"op": "set add", "path": "'$1'-done", "value": "'$(field data <<<"$2")'"},
        {"op": "tasks done", "path": "'$1'", "token": "'$(field token_text <<<"$2")'"}]}'
}

# The queue keeps the outcome of each of these tasks, or will do so when the task ends.
outcomes() {
    local queue=/outcomes$at name
    atomix tasks configure $queue --attempts 1
    for name in done dead removed pending; do
        echo $name $(http POST "tasks/submit$queue?keep_outcome=true&key=$name" --fail -d '"'$name'"' | field id) >>"$OWN_DATA/$HALF.tasks"
    done
    atomix tasks run $queue -- true
    atomix tasks run $queue -- false 2>/dev/null || [ $? = 1 ]
    atomix tasks cancel $queue --key removed
}

# Histories in which the rules for last attempts decide which worker gets a task. The workers are called `busy` and `failing`.
last_attempts() {
    local under=/last-attempts$at queue long task
    if [ $HALF = early ]; then open_session busy; open_session failing; fi
    submit() { atomix tasks submit $queue $1 --attempts 2 --backoff 1ms..1ms; }
    begin_long_task() { atomix tasks submit $queue long-$HALF --priority 2; long=$(take_task busy $queue); }
    finish_next() { task=$(take_task $1 $queue); [ -z "$task" ] || complete_task $queue "$task"; }

    # After a single failure, the worker asks again while its peer is busy.
    queue=$under/waited
    submit retried; begin_long_task
    fail_task failing $queue; fail_task failing $queue
    complete_task $queue "$long"; finish_next busy

    # The same, but there is a newer task.
    queue=$under/passed-over
    submit retried; begin_long_task
    fail_task failing $queue; submit newer; finish_next failing
    complete_task $queue "$long"

    # A worker that has failed three different tasks also leaves a last attempt alone that its peer has failed.
    queue=$under/keeps-failing
    submit failed-at-peer; fail_task busy $queue
    for task in 1 2 3; do atomix tasks submit $queue failed-$task --priority 1; fail_task failing $queue; done
    atomix tasks submit $queue short --priority 2; finish_next busy
    begin_long_task; submit newer; fail_task failing $queue
    complete_task $queue "$long"

    # A worker that keeps failing asks again after a few seconds.
    queue=$under/long-wait
    begin_long_task
    for task in 1 2 3; do submit failed-$task; done
    for task in 1 2 3 4; do fail_task failing $queue; done
    sleep 5; fail_task failing $queue
    complete_task $queue "$long"; finish_next busy

    # These entries of the log depend on the failures and the workers that the snapshot has recorded.
    if [ $HALF = late ]; then
        for queue in /last-attempts/early/{passed-over,keeps-failing}; do
            begin_long_task; submit after-snapshot; finish_next failing
            complete_task $queue "$long"
        done
    fi
}

# begin_and_abort SESSION: aborts the first of two tasks in a group of $queue, while the session runs it as $task.
begin_and_abort() {
    for task in aborted next; do atomix tasks submit $queue $task --key $task --group ada; done
    task=$(take_task $1 $queue); [ -n "$task" ]; atomix tasks abort $queue --key aborted
}

# Histories in which the rules for aborts decide when a group's next task starts.
aborts() {
    local queue task
    open_session successor

    # The worker's confirmation frees the group.
    queue=/aborts$at/confirmed
    open_session confirming; begin_and_abort confirming
    [ -z "$(take_task successor $queue)" ] || fail "the first abort freed the group"
    in_session confirming POST "tasks/release$queue?grant=$(field grant <<<"$task")"
    complete_task $queue "$(take_task successor $queue)"

    # So does a second abort, if the worker never confirms.
    queue=/aborts$at/unconfirmed
    open_session silent; begin_and_abort silent
    abort_again() { atomix tasks abort $queue --key aborted; complete_task $queue "$(take_task successor $queue)"; }
    abort_again

    # The snapshot has an aborted task, and the log has its removal.
    if [ $HALF = late ]; then
        queue=/aborts/early/pending
        abort_again
    fi
    for task in successor confirming silent; do close_session $task; done
}

# This worker hasn't confirmed when the servers stop.
pending_abort() {
    local queue=/aborts$at/pending task
    atomix tasks submit $queue waiting --key waiting; atomix tasks abort $queue --key waiting
    open_session aborted-$HALF; begin_and_abort aborted-$HALF
}

# Each queue has one task that could be completed only because of the command, and one that is still affected by it.
run_now_and_pause() {
    local queue=/controls$at/run-now task
    open_session controlled
    for task in completed due delayed; do atomix tasks submit $queue $task --key $task --delay $century; done
    atomix tasks run-now $queue --key completed; complete_task $queue "$(take_task controlled $queue)"
    atomix tasks run-now $queue --key due

    queue=/controls$at/paused
    atomix tasks submit $queue completed; atomix tasks pause $queue --for 2s
    resumes() { task=$(take_task controlled $queue); [ -n "$task" ]; }
    await resumes; complete_task $queue "$task"
    atomix tasks submit $queue held-up; atomix tasks pause $queue --for $century; atomix tasks pause $queue --for 1s 2>/dev/null
    close_session controlled
}

# A permit takes a year to refill, so the buckets look the same at every reading.
limiter_keys() {
    local limiter=/limiters$at
    acquire() { atomix rate-limiter acquire $limiter "$@" --burst 5 --no-wait; }
    acquire "Ünïcödé key" --rate 1/8760h
    acquire empty --rate 1/8760h --cost 5; acquire empty --rate 1/8760h 2>/dev/null || [ $? = 1 ]
    acquire reset --rate 1/8760h --cost 4; atomix rate-limiter reset $limiter reset; acquire reset --rate 1/8760h
    # In 0.2.0, two periods share a key's bucket.
    acquire two-periods --rate 1/8759h --cost 2; acquire two-periods --rate 1/8760h
    for _ in 1 2; do
        http POST "rate-limiters/acquire$limiter?key=retried&limit=1&period_ms=31536000000&burst=5" --fail -H "Idempotency-Key: $at-acquire"
    done
}

# One reader has missed an item, and the other has one left.
journal() {
    local journal=/journals$at start first second
    atomix journal create $journal --max-age $century --max-bytes 1MiB --when-full reject
    atomix journal reader $journal late; start=$(atomix journal reader $journal billing)
    first=$(atomix journal append $journal trimmed); second=$(atomix journal append $journal "Ünïcödé")
    atomix txn '{"then": [{"op": "journal append", "path": "'$journal'", "value": {"cents": 3}},
        {"op": "journal advance", "path": "'$journal'", "reader": "billing", "from": "'$start'", "to": "'$second'"}]}'
    atomix journal trim $journal --through $first
    atomix journal set $journal --max-age $century --max-bytes 2MiB --when-full drop-oldest
}

# The cluster skipped when it was new, and an import makes it skip again. A replay without that skip would reject the completion.
skip_numbers() {
    local number=$([ $HALF = early ] && echo 400000000000 || echo 800000000000) queue=/skips$at/tasks
    printf '%s\n' '{"type":"export","format":1,"path":"/skips'$at'","cluster":"1","index":'$number'}' \
        '{"type":"map","path":"/skips'$at'/map","key":"imported","value":1}' '{"type":"end"}' >skip.jsonl
    atomix tasks submit $queue before; atomix import skip.jsonl 2>/dev/null; atomix tasks submit $queue after
    open_session skipped; complete_task $queue "$(take_task skipped $queue)"; close_session skipped
    [ "$(next_token /skips$at/lock)" -gt $number ] || fail "the import didn't skip"
}

# Task tokens exceed 2^53 only after a restore, so a second cluster holds them. Its backup takes the snapshot between the halves.
odd_tokens() (
    local queue=/odd-tokens$at task
    if [ $HALF = early ]; then command atomix restore early.backup --data-dir "$OWN_DATA/restored" >/dev/null 2>&1; fi
    start_restored_cluster
    await open_session restored
    for task in first second third; do atomix tasks submit $queue $task; done
    await in_session restored PUT sessions/current --fail
    for task in first second; do complete_task $queue "$(take_task restored $queue)"; done
    close_session restored
    if [ $HALF = early ]; then atomix backup restored.backup 2>/dev/null; fi
    stop_restored_cluster
)

# That caller takes its lock again, and passes a waiter that has stopped asking. An absence lasts 2 s, so only the log has one.
absent_caller() {
    local lock=locks/holder/over-http$at/lock grant
    http POST sessions --fail | field session >"$OWN_DATA/absent.session"
    grant=$(in_session $HALF PUT $lock | field grant)
    in_session absent PUT "$lock?wait_ms=200" | grep '"status":409'
    in_session $HALF DELETE "$lock?grant=$grant" --fail; in_session $HALF PUT $lock --fail
    close_session absent
}

# The cluster keeps an ended hold, and the time of the last backup. A backup takes a snapshot, so only the early half has one.
records() {
    atomix upgrade hold --for 7d; atomix upgrade finish
    if [ $HALF = early ]; then
        atomix backup early.backup 2>/dev/null
        command atomix export /early --from early.backup >"$OWN_DATA/export.jsonl" 2>/dev/null
    fi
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

# The following functions drive members of the four shards at $shards.

# join_shards NAME [OPTION...]: starts a member. For each shard that it gets, it makes a fenced write to the map $shards-grants. If a
# replay doesn't grant that shard, it rejects the write, and the map shows that.
join_shards() {
    local handler='atomix txn --timeout 60s "$(printf "$0" $ATOMIX_SHARD_TOKEN $ATOMIX_SHARD_TOKEN $ATOMIX_SHARD)"; exec sleep 600'
    local write='{"if": [{"op": "shards held", "path": "'$shards'", "token": %s}],
        "then": [{"op": "map put", "path": "'$shards'-grants", "key": %s, "value": "shard %s at '$1'"}]}'
    command atomix shards run $shards --shards 4 --member "$@" -- sh -c "$handler" "$write" >/dev/null 2>&1 &
    echo $! >$1.pid
    await member_matches $1 '"state":"active"'
    settle_shards
}

member_matches() { atomix shards status $shards --json | grep -E '"name":"'$1'"[^}]*'"$2"; }

# Waits until no shard is on its way to a running member, and then gives the handlers time to write.
settle_shards() {
    is_settled() {
        local status
        status=$(atomix shards status $shards --json) &&
            ! grep -qP '"stopping":[1-9]|"state":"active"[^}]*"assigned":(\d+),"owned":(?!\1,)' <<<"$status"
    }
    await is_settled; sleep 1
}

leave_shards() {
    local name
    for name; do kill $(<$name.pid); wait $(<$name.pid); rm $name.pid; settle_shards; done
}

# crash_twice [OPTION...]: two names in a row exit early, which starts a crash loop.
crash_twice() {
    local name
    for name in crashed-1 crashed-2; do join_shards $name --session-timeout 5s "$@"; leave_shards $name; done
}

# A new name waits for two session timeouts during a crash loop. These options make that wait short or long.
short_wait=(--session-timeout 8s --restart-grace 7d) long_wait=(--session-timeout 30s --restart-grace 7d)

# The whole fleet returns under new names.
recovered_fleet() {
    crash_twice --restart-grace 0s
    join_shards first "${short_wait[@]}"; join_shards second "${long_wait[@]}"
    await member_matches first '"suspension":null'; settle_shards
    leave_shards second first
}

# A fix is deployed after a canary crashed.
deployed_fix() {
    join_shards old-1 --release v1 "${long_wait[@]}"; join_shards old-2 --release v1 --hand-over --session-timeout 30s
    crash_twice --release v2 --restart-grace 0s
    join_shards fixed --release v3 "${long_wait[@]}"
    leave_shards old-2 fixed old-1
}

# A member that outlasts its wait replaces the absent names of the crash loop.
replaced_names() {
    join_shards steady "${long_wait[@]}"
    crash_twice --restart-grace 7d
    join_shards successor "${short_wait[@]}"
    await member_matches successor '"suspension":null'; settle_shards
    leave_shards successor steady
}

# An instance of the old version is added next to a canary.
added_beside_canary() {
    join_shards old-1 --release v1 "${long_wait[@]}"; join_shards canary --release v2 "${long_wait[@]}"
    join_shards old-2 --release v1 "${long_wait[@]}"
    leave_shards old-2 canary old-1
}

# A member is still waiting when the half ends. Both members run on after this script.
waiting_member() {
    join_shards steady "${long_wait[@]}"
    crash_twice --restart-grace 0s
    join_shards waiting "${long_wait[@]}"
}

# Runs these histories side by side, because they mostly wait.
crash_loops() {
    local history running=()
    for history; do
        (shards=/crash-loops$at/$history; mkdir $history; cd $history; $history) &
        running+=($!)
    done
    for history in "${running[@]}"; do wait $history; done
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
    atomix queue push /receipts$at/items "$(printf 'large%.0s' {1..20000})"
    more_keyed_writes /receipts$at http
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
aborts; run_now_and_pause; limiter_keys; journal; skip_numbers
outcomes; last_attempts; odd_tokens; crash_loops recovered_fleet deployed_fix replaced_names added_beside_canary
compat-fleet write-stored "$OWN_DATA/fleet" $at
compat-orders write-stored "$OWN_DATA/halls" $at
if [ $HALF = late ]; then
    atomix map put /early/text user-10 "changed after the snapshot"; atomix map remove /early/text user-11
    etcd kv/put '{"key": "'$(b64 early/one)'", "value": "'$(b64 changed)'"}' --fail
    compat-kiosk write-stored "$OWN_DATA/kiosk"
    next_token /more/lock >"$RELEASE/token"
fi
sick_member; crash_loops waiting_member; passing_state; pending_abort
