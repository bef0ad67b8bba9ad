# Functions for the scripts of all releases. Released scripts never change, so these keep their meaning.
#
# A script runs in an empty directory. It fails at the first command that fails, or if it prints an error. It finds `atomix` and the
# programs of the latest release in its PATH, and these variables:
#
#   RELEASE            the folder of its release
#   ATOMIX_CLUSTER     the addresses of the servers
#   ATOMIX_TOKEN_FILE  the token of a manager, if the release has one
#   HTTP, ETCD         the URLs of one server's gateways, if the release has them
#   OWN_DATA           a folder in the release's archive, for the data of programs that embed a server
set -Eeuo pipefail
trap 'echo "line $LINENO: $BASH_COMMAND: exit code $?" >&2' ERR

fail() { echo "$1" >&2; exit 1; }

# Runs a client's command, with a timeout that suits a busy machine. Other commands need `command atomix`.
atomix() {
    local before=()
    while [ $# -gt 0 ] && [ "$1" != -- ]; do before+=("$1"); shift; done
    command atomix "${before[@]}" --timeout 60s "$@"
}

# Repeats a command until it succeeds, for two minutes at most.
await() {
    local end=$((SECONDS + 120))
    until "$@" >/dev/null 2>&1; do
        [ $SECONDS -lt $end ] || fail "waited in vain for: $*"
        sleep 0.2
    done
}

# Prints a command, its output, and its exit code if it fails.
show() { echo "\$ atomix $*"; atomix "$@" 2>/dev/null || echo "exit code $?"; }

# Prints the items of a queue. Only `pop` shows them, so this empties the queue.
drain() {
    echo "\$ atomix queue pop $1, until it is empty"
    for _ in {1..20}; do atomix queue pop "$1" 2>/dev/null || break; done
}

is_empty_map() { local entries; entries=$(atomix map list "$1") && [ -z "$entries" ]; }

next_token() { atomix lock run "$1" -- sh -c 'echo $ATOMIX_LOCK_TOKEN'; }

# Checks that a lock's next fencing token is greater than the one in the file `token`.
check_token() {
    local token
    token=$(next_token "$1")
    [ "$token" -gt "$(cat "$RELEASE/token")" ] || fail "the token $token does not rise"
}

# Checks that a generator's next id is not in the file `ids`.
check_id() {
    local id
    id=$(atomix ids next "$1")
    [ "$id" -ge 0 ] && [ -s "$RELEASE/ids" ] && ! grep -qx "$id" "$RELEASE/ids" || fail "the id $id was given out before"
}
