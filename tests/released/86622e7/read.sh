# Prints the contents of this release's data, and checks what a text can't show.
atomix exists /private/map >/dev/null
for at in /early /late; do UNDER=$at compat-calls read-stored >/dev/null; done

show list /early; show list /late; show list /private
for at in /early /late; do
    for map in text json users fenced emptied; do show map list $at/$map --json; done
    show map get $at/text "a key/with spaces"
    show map list $at/text --prefix user-1
    echo "\$ atomix map get $at/bytes all --raw | cksum"; atomix map get $at/bytes all --raw | cksum
    for set in set roles; do show set list $at/$set; done
    for multimap in multimap grants; do show multimap list $at/$multimap; done
    for value in value user cleared; do show value get $at/$value; done
    show long get $at/long
    for latch in latch open-latch; do show latch status $at/$latch --json; done
    for group in members group; do show group list $at/$group --json; done
    for queue in mails tasks; do show tasks dead $at/$queue --json; done
    for queue in items queue mails tasks; do show queue status $at/$queue --json; drain $at/$queue; done
done
show permit list --json
show map list /private/map
echo "without a token:"; ATOMIX_TOKEN_FILE= show map list /private/map

check_token /more/lock
check_id /early/ids
check_id /late/ids
if [ "$CASE" = first-start ]; then await is_empty_map /expiring; fi
