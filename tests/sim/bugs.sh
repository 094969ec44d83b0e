#!/bin/sh
# The planted bugs that are looked for in tests: each must be found within so many seeds. The list names
# every bug of database 0 in core/planted*.def: those marked "rare" take more seeds than a test
# has time for, and are left to `sim --check-bugs`. With "quick": those that six seeds suffice for.
# usage: tests/sim/bugs.sh [BUILD [quick]]
sim=${1:-build}/sim
quick=${2:-}
passed=0 failed=0

bugs() { # NAME SEEDS OPTIONS...
    cat <<'LIST'
W_MINUS_ONE 6
ACK_BEFORE_DURABLE 6
MERGED_BEFORE_DURABLE 6
JOINED_CONTEXT 6
MERGE_FORGETS_VECTOR 6
MERGE_OVERWRITES 6
FALLBACK_NOT_READ 40
RETRY_TWICE 40
HINT_FORGOTTEN 60
FALLBACK_HINT_FORGOTTEN 200
HINT_BEFORE_ACK 6
LATE_NOT_REPAIRED 40
NEVER_REPAIRED 40
DIGEST_IGNORED 6
FIRST_ANSWER_WINS 40
FORWARD_LOST_IS_OK 6
FORWARD_RESENT 40
LOST_IS_RESENT 40
REFUSAL_IS_FINAL 100 --repair --nodes 6 --ops 6000
SILENT_COORDINATES 6
FAULTY_NOT_TOLD 80
STRICT_COUNTS_FALLBACKS 40
DELETE_FORGETS 40
STAMPED_BY_CLOCK 6
NO_WITNESS 100
DOT_REUSED 6
CORRUPT_IS_MISSING 60
HINT_OF_CHANGED 40
SYNC_LIES 40
BACKUP_KEEPS_ID 200
SENT_BEFORE_WRITTEN 40
POWER_CUT_KEEPS_ID 40
HORIZON_SKIPS_PEER 40 --repair
LATE_IS_PURGED 150 --repair
HORIZON_SURVIVES 6 --repair
DEAD_COMES_BACK 6 --repair
AGREED_WITH_SKIPPED 6 --repair
AGREED_BEFORE_DURABLE 6 --repair
NO_SECOND_LOOK 40 --repair
FOLD_DROPS_LEAF 6 --repair
LISTED_ONLY_MINE 6 --repair
NOTHING_COUNTS 6 --repair
AWAY_SERVES 6 --repair
AWAY_DELIVERS 6
SURPLUS_DROPPED_EARLY 40 --repair
SWITCH_BEFORE_WHOLE 150 --ring
FILLED_BY_ONE rare --ring
REPLACED_NOT_AWAITED 40 --ring
JOINT_SKIPPED 150 --ring
SURE_SKIPPED 150 --ring
JOINT_COUNTS_OLD 150 --ring
NEW_MEMBER_NOT_WRITTEN 150 --ring
NO_FENCE 60 --ring
GUARD_SKIPPED rare --ring
LOSER_STAYS 60 --ring
GIVEN_TO_ONE 60 --ring
COMPLETION_DIFFERS 60 --ring
PREFIX_N_IGNORED 40 --repair
BUFFERS_COUNT 6 --repair
TAKEN_FROM_OPEN 40 --repair
EXCUSED_COUNTS 150 --ring
KEPT_NOT_SURE rare --ring
EXCUSED_TOO_MANY 150 --ring
ENTRUSTED_WITHOUT_HINT 60 --ring
AGREED_WITH_GIVER 150 --ring
SHORT_LISTS_IGNORED rare --ring
YOUNGER_IS_DEAD 6 --repair
SENT_IS_HELD 6
LATE_ACK_COUNTS 40
ONE_SIDE_LEARNS 6
KNOWN_IS_DURABLE 6
OWN_EXECUTION_COUNTS 6
RETRY_COMES_BACK 40
STEP_TAKEN_BACK 150 --ring
SHOWN_BEFORE_DURABLE 40
CLOCK_BELIEVED 200 --repair
SYNC_NOT_ASKED 6 --early
NO_RECEIPT 6
RECEIPT_NOT_APPLIED 6
RECEIPT_COMES_IN_VAIN 6
RECEIPT_FOR_LIVING 40
EXPIRE_REWRITES 6
OLDER_EXPIRY_WINS 6
EXPIRED_HIDES_NOTHING 6
DROP_FORGETS_EXPIRY 6
READ_FIRST_SKIPPED 6
ANY_PRIMARY_COORDINATES 6
NO_WRITE_BACK 6
SLOW_PRIMARY_IS_GONE 40
FALLBACKS_PROVE_ABSENCE 6
EXPIRED_NOT_DELETED 40
DELETE_HIDES_NOTHING 40
FIRST_QUORUM_SUFFICES 40
LATE_PRIMARY_NOT_READ 40
LATE_PRIMARY_NOT_WRITTEN 40
DISTANCE_IGNORED 6
SLOW_SYNC_IS_SILENCE 6
DEGRADED_COORDINATES 6
DEGRADED_AWAITED 40
STALLED_JOURNAL_ACCEPTS 40
LINK_END_COORDINATES 40
COLD_IS_MISSING 6 --cold
JOIN_KEEPS_REMOVED 6
JOIN_KEEPS_OLD_TOTAL 6
RESET_IGNORED 40
RESET_DROPS_RUN 6
FOREIGN_RUN_DROPPED 6
JOIN_KEEPS_DROPPED_RUN 6
SET_KEEPS_RUNS 6
RUN_SHARED 6
INCREMENT_ASSIGNS 6
ADD_KEEPS_OLD_DOT 40
OLDER_VALUE_SHOWN 40
DELETE_TAKES_UNSEEN_SET 40
HIDDEN_TYPE_STAYS 300
PRUNED_EARLY 6
EXPIRY_TAKES_LATER_WRITES 40
FIRST_UPDATE_HURRIES 6
SET_STAYS_HERE 6
LATE_UPDATE_IS_DEAD 40 --repair
WATERMARK_IS_LOCAL 6 --scene cut
WATERMARK_SKIPS_CUT 6 --scene cut
WATERMARK_SKIPS_JOINING 6 --scene join
WATERMARK_SKIPS_NEXT 6 --scene ring
WATERMARK_ANY_RING 6 --scene ring
WATERMARK_ANY_VIEW 6 --scene removal
JOINED_EMPTY 6 --scene join
JOINED_FROM_ONE 6 --scene join
DRAINED_BEFORE 6 --scene drain
DRAINED_WITHOUT_FALLBACKS 6 --scene fallback
REMOVED_RETURNS 6 --scene removal
SHIP_HINT_FORGOTTEN 6 --scene fallback
SHIP_HINT_BEFORE_ACK 6 --scene cut
MISSED_DELTA_SHIPPED 20 --datacenters
MISSED_DELTA_COUNTS 40 --mergeable
SHIP_HINT_OF_CHANGED 6 --scene cut
RELAY_SKIPS_QUORUM 6 --scene cut
REMOTE_COPY_COUNTS 6 --scene cut
JOINING_SERVES 6 --scene join
LEAVING_WRITES 6 --scene drain
FIRST_PRIMARY_IGNORES_REMOTE 6 --scene relay
AFTER_IGNORED 6 --scene after
GAP_IGNORES_START 12 --scene gap
GAP_IGNORES_DROP 12 --scene gap
GAP_CLOSED_BEFORE 12 --scene gap
GAP_IGNORES_FALLBACKS 40 --scene fallback-gap
GAP_NOT_INHERITED 12 --scene fallback-gap
LIST
}

note() { # note RESULT TEXT
    if [ "$1" = 0 ]; then passed=$((passed + 1)); else failed=$((failed + 1)); echo "not ok $2"; fi
}

if [ -z "$quick" ]; then
    "$sim" --check-replay --seeds 1-8 >/dev/null
    note $? "the same seed gives the same trace"
fi

known=$(bugs | cut -d' ' -f1 | sort)
planted=$("$sim" --list-bugs | cut -d' ' -f1 | grep -v '^GROUP_' | sort)
[ "$known" = "$planted" ]
note $? "the list names all planted bugs, and no others"

while read -r bug seeds options; do
    [ "$seeds" != rare ] || continue
    [ -z "$quick" ] || [ "$seeds" -le 6 ] || continue
    # shellcheck disable=SC2086
    found=$("$sim" $options --seeds "1-$seeds" --bug "$bug" --until-failure --jobs 2 2>/dev/null |
        grep -c '^FAILED')
    [ "$found" -gt 0 ]
    note $? "$bug is found"
done <<EOF2
$(bugs)
EOF2
echo "$passed passed, $failed failed"
[ "$failed" = 0 ]
