#!/bin/sh
# Check that the simulators find the bugs injected into core/linearizable/group and core/linearizable/raft.
#
# bugs.txt names a simulator, a bug and a seed that finds it. A change of the code can change what a seed
# does, so the search goes on from there. With "pin", the seeds that it ends at are written to bugs.txt.
#
# usage: tests/group/bugs.sh [BUILD [pin]]
build=${1:-build}
list=$(dirname "$0")/bugs.txt
most_seeds=5000
passed=0 failed=0 pinned=

note() { # STATUS TEXT
    if [ "$1" = 0 ]; then passed=$((passed + 1)); else failed=$((failed + 1)); echo "not ok $2"; fi
}

while read -r program bug first; do
    case $program.$bug in
    sim.GROUP_FOLLOWER_*) options="--followers --until-failure" ;;
    sim.GROUP_SHARD_*) options="--shards --until-failure" ;;
    sim.GROUP_SPLIT_*) options="--splits --until-failure" ;;
    sim.GROUP_DC_*) options="--placement --until-failure" ;;
    sim.*) options="--groups --until-failure" ;;
    *) options= ;;
    esac
    # Both simulators print the command that replays a failure, also after a failed assertion.
    # shellcheck disable=SC2086
    seed=$("$build/$program" $options --bug "$bug" --seeds "$first-$((first + most_seeds))" 2>&1 |
        sed -n 's/.*--seeds \([0-9]*\).*/\1/p' | head -n 1)
    # shellcheck disable=SC2086
    [ -n "$seed" ] && "$build/$program" $options --seeds "$seed" >/dev/null 2>&1
    note $? "$program finds $bug with a seed that passes without it (${seed:-none})"
    pinned="$pinned$program $bug ${seed:-$first}
"
done <"$list"

for bug in $("$build/sim" --list-bugs | grep -o '^GROUP_[A-Z_]*' | sed 's/^/sim./') \
    $("$build/raft-sim" --list-bugs | sed 's/ .*//; s/^/raft-sim./'); do
    grep -q "^$bug " "$list" || note 1 "$list lacks ${bug#*.}"
done

[ "${2:-}" != pin ] || printf %s "$pinned" >"$list"
echo "$passed passed, $failed failed"
[ "$failed" = 0 ]
