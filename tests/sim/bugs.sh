#!/bin/sh
# The planted bugs that are looked for in tests: each must be found within so many seeds. The list names
# every bug of database 0 in core/planted*.def: those marked "rare" take more seeds than a test
# has time for, and only "rare" searches for them. With "quick": those that six seeds suffice for.
# The search begins at seed 1, or at the one after an @.
# After the colon comes the checker that must fail: an extended regular expression for its message.
# With K/N: every Nth of the bugs that are neither quick nor rare, from the Kth on, counted from 0.
# usage: tests/sim/bugs.sh [BUILD [quick | rare | K/N]]
. "$(dirname "$0")/find_bug.sh"
sim=${1:-build}/sim
mode=${2:-}
rare_seeds=1500
passed=0 failed=0 slow=-1

bugs() { # NAME SEEDS OPTIONS... : CHECKER
    cat <<'LIST'
W_MINUS_ONE 6 : write .* was acknowledged with .* durable copies instead of
ACK_BEFORE_DURABLE 6 : write .* was acknowledged with .* durable copies instead of
MERGED_BEFORE_DURABLE 6 : was answered with a write that was never stored
JOINED_CONTEXT 6 : the context after write .* covers write .*, which the writer has never seen
MERGE_FORGETS_VECTOR 6 : write .* is a sibling of a write that has superseded it
MERGE_OVERWRITES 6 : write .* was acknowledged with .* durable copies instead of
FALLBACK_NOT_READ 40 : request .* failed with .* \(need .* got .*\) although .* nodes, .* of them primaries, were there for it
RETRY_TWICE 40 : an object has write .*, and has forgotten its request
HINT_FORGOTTEN 60 : replicas 0 and .* differ after
FALLBACK_HINT_FORGOTTEN 200@250 : node .* removes its hint for node .*, which does not have the object
HINT_BEFORE_ACK 6 : node .* removes its hint for node .*, which does not have the object
LATE_NOT_REPAIRED 40 : replicas 0 and .* differ after
NEVER_REPAIRED 40 : replicas 0 and .* differ after
DIGEST_IGNORED 6 : returns a deleted value after a restart
FIRST_ANSWER_WINS 40 : a read that repairs first shows write .*, of which there are .* copies
FORWARD_LOST_IS_OK 6 : write .* was acknowledged and never stored
FORWARD_RESENT 40 : write .* was acknowledged and never stored
LOST_IS_RESENT 40 : write .* of .* was carried out twice
REFUSAL_IS_FINAL 100 --repair --nodes 6 --ops 6000 : request .* failed with .* \(need .* got .*\) although .* nodes, .* of them primaries, were there for it
SILENT_COORDINATES 6 : a second write waits for node
FAULTY_NOT_TOLD 80 : partitions are left where they do not belong
STRICT_COUNTS_FALLBACKS 40 : node .* reads a list in which only .* of .* have write
DELETE_FORGETS 40 : an object claims to have seen write .*, which nothing supersedes, and does not have it
STAMPED_BY_CLOCK 6 : write .* is stamped no later than write .*, which it supersedes
NO_WITNESS 6 --scene rolled-back : node .* does not notice that its vnode of partition .* has been restored
DOT_REUSED 6 : dot \(.*\) was issued twice
CORRUPT_IS_MISSING 150 : an object claims to have seen write|was issued twice
HINT_OF_CHANGED 40 : node .* removes its hint for node .*, which does not have the object
SYNC_LIES 40 : was answered with a write that was never stored
BACKUP_KEEPS_ID 200 : node .* does not notice that its vnode of partition .* has been restored
SENT_BEFORE_WRITTEN 40 : an object claims to have seen write .*, which nothing supersedes, and does not have it
POWER_CUT_KEEPS_ID 40 : an object claims to have seen write .*, which nothing supersedes, and does not have it
HORIZON_SKIPS_PEER 20@11 --repair : node .* purges a delete that node .* does not know
LATE_IS_PURGED 20@11 --repair : node .* purges a delete that node .* does not know
HORIZON_SURVIVES 6 --repair : answers a read without what others have
DEAD_COMES_BACK 6 --repair : keeps a tombstone|has come back after it was deleted and purged
APPEND_OVERWRITES 100 --strings --repair : node .* agrees with node .*, which does not have what it has
LEFT_OUT_FORGOTTEN 6 --repair : node .* agrees with node .*(as of a time when that had more|which does not have what it has)
AGREED_WITH_SKIPPED 6 --repair : node .* agrees with node .*, which does not have what it has
AGREED_BEFORE_DURABLE 6 --repair : node .* says that it has what anti-entropy brought, and has not
NO_SECOND_LOOK 40 --repair : anti-entropy brings node .* from node .* what it has had for long
FOLD_DROPS_LEAF 6@9 --repair : node .* agrees with node .*, which does not have what it has
LISTED_ONLY_MINE 6 --repair : node .* agrees with node .* as of a time when that had more
NOTHING_COUNTS 6 --repair : answers a read without what others have
AWAY_SERVES 6 --repair : answers a read without what others have
AWAY_DELIVERS 6 --scene stale-hints : node .* delivers .* although its vnode is away
SURPLUS_DROPPED_EARLY 40 --repair : node .* drops its surplus vnode, and node .* lacks what it has
HANDED_OVER_TO_ONE 40 --repair : node .* has handed over its surplus vnode, and node .* lacks what it has
SWITCH_BEFORE_WHOLE 150 --ring : node .* reads a list in which only .* of .* have write
FILLED_BY_ONE rare --ring : reads a list in which only|a strict read does not see
REPLACED_NOT_AWAITED 40 --ring : node .* reads a list in which only .* of .* have write
JOINT_SKIPPED 150 --ring : node .* reads a list in which only .* of .* have write
SURE_SKIPPED 150 --ring : node .* reads a list in which only .* of .* have write
JOINT_COUNTS_OLD 150 --ring : node .* reads a list in which only .* of .* have write
NEW_MEMBER_NOT_WRITTEN 150 --ring : node .* reads a list in which only .* of .* have write
NO_FENCE 150 --ring : node .* reads a list in which only .* of .* have write
OLDER_RING_KEPT 40 --lagging : request .* failed with NOQUORUM .* although
PLACEMENT_IGNORED 40 --lagging : request .* failed with NOQUORUM .* although
REPEAT_COUNTS_REFUSALS 40 --lagging : was acknowledged with .* durable copies instead of|reads a list in which only
GUARD_SKIPPED rare --ring : reads a list in which only|a strict read does not see
LOSER_STAYS 60 --ring : nodes do not agree on one ring with no change under way
GIVEN_TO_ONE 60 --ring : node .* drops what node .* does not have
COMPLETION_DIFFERS 60 --ring : node .* has another ring of epoch .* than others
PREFIX_N_IGNORED 40 --repair : node .* drops its surplus vnode, and node .* lacks what it has
BUFFERS_COUNT 6 --repair : node .* agrees with node .* as of a time when that had more
TAKEN_FROM_OPEN 40 --repair : node .* agrees with node .* as of a time when that had more
EXCUSED_COUNTS 150 --ring : node .* reads a list in which only .* of .* have write
KEPT_NOT_SURE rare --ring : reads a list in which only|a strict read does not see
EXCUSED_TOO_MANY 300 --ring : node .* reads a list in which only .* of .* have write
ENTRUSTED_WITHOUT_HINT 300 --lagging : node .* removes its hint for node .*, which does not have the object
AGREED_WITH_GIVER 6 --scene former-owner : node .* agrees with node .*, which does not have what it has
SHORT_LISTS_IGNORED rare --ring : reads a list in which only|a strict read does not see
YOUNGER_IS_DEAD 6 --repair : node .* drops as dead what nobody has deleted
SENT_IS_HELD 6 : replicas 0 and .* differ after
LATE_ACK_COUNTS 60 : node .* removes its hint for node .*, which does not have the object
ONE_SIDE_LEARNS 6@13 : node .* agrees with node .*, which does not have what it has
KNOWN_IS_DURABLE 6 : was answered with a write that was never stored
OWN_EXECUTION_COUNTS 6@28 --strings : write .* is back beside write .*, which has superseded its retry
RETRY_COMES_BACK 40 : write .* is back beside write .*, which has superseded its retry
STEP_TAKEN_BACK 150 --ring : node .* reads a list in which only .* of .* have write
SHOWN_BEFORE_DURABLE 40 : a read that repairs first shows write .*, of which there are .* copies
CLOCK_BELIEVED 200 --repair : hints are not delivered although all nodes are back
SYNC_NOT_ASKED 6 --early : write .* was acknowledged with .* durable copies instead of
NO_RECEIPT 6 : write .*, long superseded, is back with its retry
RECEIPT_NOT_APPLIED 6 : write .*, long superseded, is back with its retry
RECEIPT_COMES_IN_VAIN 6 : write .*, long superseded, is back with its retry
RECEIPT_FOR_LIVING 40 : an object has write .*, and has forgotten its request
EXPIRE_REWRITES 6 : an object claims to have seen write .*, which nothing supersedes, and does not have it
OLDER_EXPIRY_WINS 6 : a replica has undone a change of expiry
EXPIRED_HIDES_NOTHING 6 : an overwritten value is back after its successor has expired
DROP_FORGETS_EXPIRY 6 : an extended value has survived its DEL
BATCH_HIDES_SURVIVOR 6 : a value has survived a delete that a batch has confirmed
BATCH_TRUSTS_APPEND 20 : a batch has confirmed a write of which there are .* durable copies
BATCH_KEEPS_OLD 6 : a restored key has .* siblings
READ_FIRST_SKIPPED 6 : returns a deleted value after a restart
ANY_PRIMARY_COORDINATES 6 : no order of .* concurrent commands on value .* explains their replies
NO_WRITE_BACK 6 : the key exists after a DEL has replied
SLOW_PRIMARY_IS_GONE 40 : at node .* misses an acknowledged write although all nodes are up
FALLBACKS_PROVE_ABSENCE 6 : DEL succeeds although only fallbacks without the key were reached
EXPIRED_NOT_DELETED 40 : an extended value has survived its DEL
DELETE_HIDES_NOTHING 40 : an overwritten value is back after its successor was deleted
FIRST_QUORUM_SUFFICES 40 : returns a deleted value after a restart
LATE_PRIMARY_NOT_READ 40 : at node .* misses an acknowledged write although all nodes are up
LATE_PRIMARY_NOT_WRITTEN 40 : at node .* misses an acknowledged write although all nodes are up
DISTANCE_IGNORED 6 : node .* forwards a read again although all nodes are up
SLOW_SYNC_IS_SILENCE 6 : writes left .* hints although all nodes are up
DEGRADED_COORDINATES 6 : at node .* waits for a degraded node
DEGRADED_AWAITED 40 : at node .* waits for a degraded node
NO_LAST_RESORT 6 : at node .* failed with UNAVAILABLE
STALLED_JOURNAL_ACCEPTS 40 : at node .* failed with
LINK_END_COORDINATES 40 : no order of .* concurrent commands on value .* explains their replies
SHARED_READ_IGNORES_ANSWER 40 --shared : misses an acknowledged write although all nodes are up
COLD_IS_MISSING 6 --cold : an object claims to have seen write .*, which nothing supersedes, and does not have it
JOIN_KEEPS_REMOVED 6 : has .*, and its history gives
JOIN_KEEPS_OLD_TOTAL 6 : has .*, and its history gives
RESET_IGNORED 40 : has .*, and its history gives
RESET_DROPS_RUN 6 : has .*, and its history gives
FOREIGN_RUN_DROPPED 6@7 : has .*, and its history gives
JOIN_KEEPS_DROPPED_RUN 6 : has .*, and its history gives
SET_KEEPS_RUNS 6 : no order of .* requests explains their replies and
RUN_SHARED 6 : has .*, and its history gives
INCREMENT_ASSIGNS 6 : has .*, and its history gives
ADD_KEEPS_OLD_DOT 40 : has .*, and its history gives
OLDER_VALUE_SHOWN 40 : has .*, and its history gives
DELETE_TAKES_UNSEEN_SET 40 : has .*, and its history gives
HIDDEN_TYPE_STAYS 6 --scene hidden-type : the winner has another type or expiry than the state
PRUNED_EARLY 6 : has .*, and its history gives
EXPIRY_TAKES_LATER_WRITES 40 : has .*, and its history gives
FIRST_UPDATE_HURRIES 6 --scene order : commands in a healthy cluster have no order
SET_STAYS_HERE 6 --scene order : commands in a healthy cluster have no order
LATE_UPDATE_IS_DEAD 6 --scene late-update : an object claims to have seen write .*, which nothing supersedes, and does not have it
SCORE_RULE_IGNORED 100 : has .*, and its history gives
OLD_SCORE_STAYS 6 : the score tree differs from the member tree
ADMITTED_WITHOUT_PAGES 6 : lacks a page of its object when it stores it
APPEND_WITHOUT_PAGES 40 --scene removed-tree : lacks a page of its object when it stores it
GC_IGNORES_SIBLING 40 : deletes a page that its object reaches
GC_IGNORES_COMMAND 150@100 : lacks a page of a long command
LONG_UPDATE_OVERWRITES 150 : and its history gives|the reply to write
EXPIRY_RELEASED_EARLY 150 --repair : has extended their expiry
GC_IGNORES_PIN 40 : lacks a page that it has pinned
GC_FORGETS_CHILDREN 6 : keeps an unreachable page after healing
PULL_TRUSTS_PAGE 100 : lacks a page of its object when it stores it
JOIN_SKIPS_BASE 40 : has .*, and its history gives
JOIN_ALWAYS_STORED 40 : the replicas never stop joining|still writes after healing
REMOVED_TREE_IGNORED 100 : has .*, and its history gives
PATCH_NOT_SENT 6 : failed with NOQUORUM although nothing is broken
LAG_NOT_TOLD 40 : no order of 1 requests explains
PATCH_DROPPED 6 --scene late-patch : the scene has lost an acknowledged member
PATCH_RAISES_VECTOR 6 --scene late-patch : with a patch has .*, and its history gives
PATCH_OMITS_REMOVED_TREE 6 --scene removed-tree : has .*, and its history gives
PULL_NOT_AWAITED 6 --scene removed-tree : failed with NOQUORUM
QUERY_BEHIND 40 : runs the query of request .* on an older version
READ_AWAITS_ITSELF 6 --scene lagging-reader : acks.head != c->acks.tail
FALLBACK_NEVER_PULLS 6 --scene fallbacks-hold : of the scene failed with NOPRIMARIES
FALLBACK_SAYS_EMPTY 6 --scene fallbacks-refuse : the fallbacks answer for a collection that they lack
LATE_PATCH_IS_DEAD 6 --scene late-patch : the scene has lost an acknowledged member
STALE_IGNORES_PATCH 6 --scene stale-primaries : the scene has lost an acknowledged member
DEL_TAKES_PATCH_VECTOR 6 --scene deleted-patch : has .*, and its history gives
PATCH_FOR_COORDINATOR 6 --scene two-primaries : the scene has lost an acknowledged member
LAPSED_EXPIRY_JOINS_LATE 6 --scene lapsed-expiry : has .*, and its history gives
READ_AWAITS_LAGGING 6 --scene lagging-third : waits for the repair of a lagging primary|failed with NOQUORUM
REPAIR_AWAITS_STALE 6 --scene lost-pages : keeps a version that nobody can repair
PURGE_UNGUARDED 12 --scene purged-at-fallback : a purged member has come back
INCOMPLETE_NEVER_STALE 6 --scene lone-fallback : a returning fallback answers before anti-entropy
CENSUS_SKIPS_DEAD 6 --scene old-copy : a removed member has come back
CENSUS_IGNORES_COPIES 6 --scene late-handover : the watermark of node .* passes write .*, which node .* holds
CENSUS_UNCONFIRMED 6 --scene late-handover : the watermark of node .* passes write .*, which node .* holds
PULL_DROPS_PURGED 6 --scene purged-write-back : request .* failed with NOQUORUM .* were there for it
DAMAGED_AWAIT_EACH_OTHER 6 --scene both-damaged : two damaged replicas wait for each other
PULL_IGNORES_RESET 20 --scene reset-pull : a pull still waits
CONDITION_UNORDERED 6 --scene relaxed : winners in a healthy cluster
FAILED_SCRIPT_STORED 6 --scene relaxed : after a refused script
PAUSED_SCRIPT_STORED 6 --scene relaxed : despite pauses
SCRIPT_ASSIGNS 6 --scene relaxed : after a partition
GETSET_NOT_BACKDATED 6 --scene order : commands in a healthy cluster have no order
EXPIRE_NOT_BACKDATED 6 --scene order : commands in a healthy cluster have no order
FIRST_UPDATE_NOT_BACKDATED 6 --scene order : commands in a healthy cluster have no order
SECOND_UPDATE_HURRIES 6 --scene order : commands in a healthy cluster have no order
SET_LEAVES_NO_GAP 6@3 --scene order : commands in a healthy cluster have no order
SET_IGNORES_MICROSECONDS 6 --scene order : commands in a healthy cluster have no order
NUMBER_STAYS_HERE 6 --scene order : commands in a healthy cluster have no order
SET_AVOIDS_SLOW_FIRST 6 --scene order : commands in a healthy cluster have no order
SET_OVERTAKES_REDIRECT 6 --scene order : commands in a healthy cluster have no order
PURGED_STAYS_ANNOUNCED 6 --scene order : commands in a healthy cluster have no order
REVERTED_KEY_NOT_WARNED 6 --scene order : commands in a healthy cluster have no order
HIDDEN_SET_EXPIRES_KEY 6 --scene order : commands in a healthy cluster have no order
UPDATE_PASSES_COLD_SET 300 --cold --scene order : commands in a healthy cluster have no order
FALLBACKS_REMOVE_UNSEEN 6 --scene blind-removal : fallbacks do not refuse removal
WATERMARK_IS_LOCAL 6 --scene cut : the watermark of node .* in partition .* omits node
WATERMARK_SKIPS_CUT 6 --scene cut : the watermark of node .* in partition .* omits node
WATERMARK_SKIPS_JOINING 6 --scene join : the watermark of node .* in partition .* omits node
WATERMARK_SKIPS_NEXT 6 --scene ring : the watermark of node .* in partition .* omits node
WATERMARK_ANY_RING 6 --scene ring : the watermark of node .* in partition .* omits node
WATERMARK_ANY_VIEW 6 --scene removal : the watermark of node .* moves although node .* lists other data centres
JOINED_EMPTY 6 --scene join : at node .* \(request .*\) misses write
JOINED_FROM_ONE 6 --scene join : at node .* \(request .*\) misses write
REBUILT_FROM_NOTHING 6 --scene lost : at node .* \(request .*\) misses write
DRAINED_BEFORE 6 --scene drain : the data centre of node .* leaves with write
DRAINED_WITHOUT_FALLBACKS 6 --scene fallback : the data centre of node .* leaves with write
REMOVED_RETURNS 6 --scene removal : node .* shows write .*, which was deleted and purged
SHIP_HINT_FORGOTTEN 6 --scene fallback : node .* writes without a hint for data centre
SHIP_HINT_BEFORE_ACK 6 --scene cut : node .* removes its hint, and data centre .* has .* copies of write
SHIP_HINT_OF_CHANGED 6 --scene cut : node .* removes its hint, and data centre .* has .* copies of write
RELAY_SKIPS_QUORUM 6 --scene cut : node .* removes its hint, and data centre .* has .* copies of write
REMOTE_COPY_COUNTS 6 --scene cut : write .* was acknowledged with .* durable copies instead of
JOINING_SERVES 6 --scene join : node .* answers before its data centre has the data
LEAVING_WRITES 6 --scene drain : node .* writes although its data centre is
FIRST_PRIMARY_IGNORES_REMOTE 6 --scene relay : write .* updates a value without write
BASE_NOT_KEPT 6 --scene busy : fetches pages of a busy key from another data centre
DIFF_LEAKS_PAGES 6 --scene busy : keeps an unreachable page after healing
AFTER_IGNORED 6 --scene after : at node .* \(request .*\) misses write
GAP_IGNORES_START 12 --scene gap : node .* reports that data centre .* has write .* of node .*, which it lacks
GAP_IGNORES_DROP 12 --scene gap : node .* reports that data centre .* has write .* of node .*, which it lacks
GAP_CLOSED_BEFORE 12 --scene gap : node .* reports that data centre .* has write .* of node .*, which it lacks
GAP_IGNORES_FALLBACKS 12 --scene fallback-gap : node .* reports that data centre .* has write .* of node .*, which it lacks
GAP_NOT_INHERITED 12 --scene fallback-gap : node .* reports that data centre .* has write .* of node .*, which it lacks
LIST
}

note() { # note RESULT TEXT
    if [ "$1" = 0 ]; then passed=$((passed + 1)); else failed=$((failed + 1)); printf 'not ok %s\n' "$2"; fi
}

if [ -z "$mode" ]; then
    "$sim" --check-replay --seeds 1-8 >/dev/null
    note $? "the same seed gives the same trace"
fi

known=$(bugs | cut -d' ' -f1 | sort)
planted=$("$sim" --list-bugs | cut -d' ' -f1 | grep -v '^GROUP_' | sort)
[ "$known" = "$planted" ]
note $? "the list names all planted bugs, and no others"

while read -r bug seeds rest; do
    first=1
    case $seeds in *@*) first=${seeds#*@} seeds=${seeds%@*} ;; esac
    case $mode.$seeds in
    rare.rare) seeds=$rare_seeds ;;
    rare.* | *.rare) continue ;;
    */*) if [ "$seeds" -le 6 ] || [ $(((slow += 1) % ${mode#*/})) != "${mode%/*}" ]; then continue; fi ;;
    quick.*) [ "$seeds" -le 6 ] || continue ;;
    esac
    # shellcheck disable=SC2086
    found=$(find_bug "${rest#*: }" "$first" $((first + seeds - 1)) "$sim" ${rest%%:*} --bug "$bug" --until-failure)
    note $? "$bug is missed: $found"
done <<EOF2
$(bugs)
EOF2
echo "$passed passed, $failed failed"
[ "$failed" = 0 ]
