# Prints the contents of this release's data, and checks what a text can't show. CASE is first-start, new-snapshots, restored-backup
# or restored-directory.
. "$RELEASE/requests.sh"

is_restored() { [[ $CASE = restored-* ]]; }
is_unlisted() { local listed; listed=$(atomix list "${1%/*}") && ! grep -q "^$1\s" <<<"$listed"; }

# Hides what depends on the moment of reading. Marks each object as one to which a later version may add fields.
stable() {
    sed -E 's/"(age_ms|lag_ms|due_in_ms|longest_wait_ms|grace_left_ms|resumes_in_ms|running_ms)":[0-9]+/"\1":"some"/g; s/"(next_tick|TTL)":"[0-9][^"]*"/"\1":"some"/g
        s/"duration_(ms|is_lower_bound)":[a-z0-9]+,//g; s/^\{/at least: {/'
}

list_holders() { show holders $1 --json | sed 's/^\[//; s/\]$//; s/},{"client"/}\n{"client"/g' | stable; }
has_no_holders() { [ "$(atomix holders $1 --json)" = '[]' ]; }

# The sessions of these holders end 30 s after the start, so they come first.
holders() {
    for at in /early /late; do
        list_holders $at/held
        for kind in election semaphore; do show $kind status $at/held/$kind; done
        show shards owner $at/held/shards --shard 1
        show list $at/held
    done
}

collections() {
    for map in text json users fenced emptied legacy-map orders prices; do show map list $at/$map --json; done
    show exists $at/deleted
    show map list $at/text --prefix user-1
    echo "\$ atomix map get $at/bytes all --raw | cksum"; atomix map get $at/bytes all --raw | cksum
    for set in set roles; do show set list $at/$set; done
    for multimap in multimap grants; do show multimap list $at/$multimap; done
    for value in value user cleared last-order; do show value get $at/$value; done
    for long in long sold billed; do show long get $at/$long; done
    show txn --json '{"read": [{"op": "map get", "path": "'$at'/orders", "key": 7}, {"op": "value get", "path": "'$at'/last-order"}]}'
    for key in lasting empty; do
        echo "time to live of $key:"; http GET "maps/ttl$at/text?key=$key" | sed -E 's/[0-9]{13}/"a century"/' | stable
    done
}

coordination() {
    for latch in latch open-latch; do show latch status $at/$latch --json; done
    for group in members group; do show group list $at/$group --json; done
    show semaphore status $at/permits --json | stable
    show rate-limiter peek $at/limits ada --rate 1/8760h --burst 5
    for shards in regions partitions; do show shards status $at/$shards --json | stable; done
}

queues() {
    # The queue has these tasks already.
    atomix import "$OWN_DATA$at.jsonl" --append >/dev/null 2>&1
    for queue in mails ordered once rerun invoices imported jobs to-ship tasks; do
        show tasks status $at/$queue --json | stable
        show tasks list $at/$queue --json | stable
    done
    for queue in items queue outbox mails; do drain $at/$queue; done
}

# The release's export of /early imports in full.
imported_export() {
    local at=/copy
    atomix import "$OWN_DATA/export.jsonl" --to $at >/dev/null 2>&1
    collections | sed -E 's/"version":[0-9]+/"version":"new"/g'
    for queue in mails ordered once rerun; do
        echo "tasks of $at/$queue:"; atomix tasks list $at/$queue --json | grep -oE '"(task|key|state)":"[^"]*"'
    done
    drain $at/items
}

# A repeat gets the first answer, and changes nothing.
receipts() {
    repeat() { echo "$1 $2"; http "$@" -w '%{http_code}, replayed: %header{idempotent-replayed}\n' | sed -E 's/"detail":"([^"\\]|\\.)*",//' | stable; }
    keyed_writes $at repeat; more_keyed_writes /receipts$at repeat
    echo "another request with a used key:"
    http POST numbers/add$at/visits -H "Idempotency-Key: $at-add" -d 6 -o /dev/null -w '%{http_code}\n'
    show long get $at/visits
}

outcomes() {
    local name id
    while read -r name id; do
        echo "outcome of the task $name:"; http GET "tasks/outcome/outcomes$at?id_text=$id" -w '\n' | stable
    done <"$OWN_DATA$at.tasks"
}

# Prints the tasks that are left in a queue, and those that were completed.
show_history() { show tasks list $1 --json | stable; show set list $1-done; }

last_attempts() { for queue in waited passed-over keeps-failing long-wait; do show_history /last-attempts$at/$queue; done; }

aborts() { for queue in /aborts/{early,late}/{confirmed,unconfirmed} /aborts/early/pending; do show_history $queue; done; }

run_now_and_pause() {
    for queue in /controls$at/{run-now,paused}; do
        show_history $queue
        atomix tasks status $queue --json | stable | grep -oE '"(delayed|due|paused|resumes_in_ms)":[^,]*'
    done
}

limiter_keys() {
    for key in "Ünïcödé key" empty reset two-periods retried unused; do
        show rate-limiter peek /limiters$at "$key" --rate 1/8760h --burst 5
    done
}

journal() { show journal read /journals$at; show journal status /journals$at --json | stable; }

skipped_numbers() { show map list /skips$at/map --json; show_history /skips$at/tasks; }

odd_tokens() (
    start_restored_cluster
    for at in /early /late; do show_history /odd-tokens$at; done
    stop_restored_cluster
)

# The members of the first four histories are absent, so their shards stay put. Those of the last one are still to time out.
crash_loops() {
    for shards in /crash-loops$at/{recovered_fleet,deployed_fix,replaced_names,added_beside_canary}; do
        show shards status $shards --json | stable
    done
    for shards in /crash-loops$at/{recovered_fleet,deployed_fix,replaced_names,added_beside_canary,waiting_member}; do
        show map list $shards-grants --json
    done
}

# The session of the caller over HTTP still has its grants, unless a restore has ended it.
http_session() {
    if is_restored; then
        in_session ${at#/} PUT sessions/current -o /dev/null -w 'renewal: %{http_code}\n'
    else
        list_holders /over-http$at
        show tasks list /over-http$at/tasks --json | stable
    fi
}

# Checks that the caller can go on in that session, and closes it. After a start from a copy, renewals fail at first.
http_session_goes_on() {
    take() { in_session ${at#/} POST tasks/take/over-http$at/tasks -H "Idempotency-Key: $1" | grep "$2"; }
    await in_session ${at#/} PUT sessions/current --fail -o renewal
    [ "$(grep -o '"grant":' renewal | wc -l)" = 5 ] && grep -qF '"lost":[]' renewal || fail "grants are lost: $(cat renewal)"
    await take ended '"status":409'
    await take running '"data":"running"'
    await in_session ${at#/} DELETE sessions/current --fail
}

# A suspension ends by itself, so only the names of the members are certain.
sick_member() { echo "members of /sick$at:"; atomix shards status /sick$at --json | grep -oE '"(sick|sound)"' | sort -u; }

# Prints a call of etcd's API and its answer, without the header.
show_etcd() { echo "$1 $2"; etcd "$@" | sed -E 's/"header":\{[^}]*\},?//' | stable; echo; }

etcd_store() {
    local keys='"key": "'$(b64 $1/)'", "range_end": "'$(b64 ${1}0)'"' lease first
    show_etcd kv/range "{$keys}"
    for lease in $2 $(($2 + 1)); do show_etcd lease/timetolive '{"ID": '$lease', "keys": true}'; done
    # A restore compacts the history.
    first=$(etcd kv/range '{"key": "'$(b64 $1/plain)'"}' --fail | sed -E 's/.*"create_revision":"([0-9]+)".*/\1/')
    for revision in $first $((first + 1)) $((first + 3)); do show_etcd kv/range "{$keys, \"revision\": $revision}"; done
    if ! is_restored; then
        echo "watch from $((first + 1)):"
        etcd watch "{\"create_request\": {$keys, \"start_revision\": $((first + 1)), \"prev_kv\": true}}" -N >events 2>/dev/null &
        await grep -q '"type":"DELETE","kv":{"key":"'$(b64 $1/revoked) events
        grep -oE '"type":"DELETE"|"(prev_)?kv":\{[^}]*\}' events; rm events
    fi
}

# Checks that all that belongs to a session or has a short time to live ends, and that the next clients get it.
passing_state_ends() {
    has_no_expiring_keys() { etcd kv/range '{"key": "'$(b64 expiring/)'", "range_end": "'$(b64 expiring0)'"}' --fail | grep -v kvs; }
    for at in /early /late; do
        if ! is_restored; then http_session_goes_on; fi
        await has_no_holders $at/held; await has_no_holders /over-http$at
        for lock in held/lock held/shared held/revoked held/expelled held/deleting; do check_token $at/$lock; done
        [ "$(atomix queue pop $at/held/items)" = "in hand" ] || fail "the item in hand has not returned"
        await atomix tasks run $at/held/tasks --no-wait -- true
    done
    if ! is_restored; then await in_session aborted-late DELETE sessions/current --fail; fi
    await atomix tasks run /aborts/late/pending --no-wait -- sh -c 'test $ATOMIX_TASK = next'
    [ -z "$(atomix tasks list /aborts/late/pending --json)" ] || fail "the aborted task has returned"
    await is_empty_map /expiring
    await has_no_expiring_keys
}

holders
await_gateways
for at in /early /late; do
    UNDER=$at compat-calls read-stored >/dev/null
    # This queue is empty, so it goes with the session of the gateway that has written the data.
    await is_unlisted $at/outbox
    show list $at | grep -v "^$at/held/"
    collections; coordination; receipts; queues; http_session; sick_member
    outcomes; last_attempts; crash_loops; run_now_and_pause; limiter_keys; journal; skipped_numbers
    check_id $at/ids
done
aborts
imported_export
etcd_store early 10
etcd_store late 20
show permit list --json
show map list /private/map --cluster-name released
echo "without a token:"; ATOMIX_TOKEN_FILE= show map list /private/map
if ! is_restored; then
    echo "members:"; atomix member list --json | grep -E '"(server|kind|address|priority|configuration)"'
    compat-orders read-stored "$OWN_DATA/halls"
    compat-fleet read-stored "$OWN_DATA/fleet"
    compat-kiosk read-rolled-back "$OWN_DATA/kiosk"
    odd_tokens
    atomix status --json | grep backup_age_seconds >/dev/null || fail "the time of the last backup is lost"
fi
# After a start from a copy, the first grant waits for the longest session timeout. The other cases wait for that side by side.
if [ $CASE != new-snapshots ]; then check_token /more/lock; passing_state_ends; fi
