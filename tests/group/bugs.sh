#!/bin/sh
# Check that the simulators find the bugs injected into core/linearizable/group and core/linearizable/raft.
#
# Each line of bugs.txt has a simulator, a bug, a seed that finds it, and the checker that must fail: an extended
# regular expression for its message. A change of the code can change what a seed does, so the search goes on
# from there: first with other events in the same configuration, and then with the following seeds.
# A seed such as outage:3 belongs to that scene of scenes.c.
# With "pin", the seeds that it ends at are written to bugs.txt. The checkers stay as they are.
#
# usage: tests/group/bugs.sh [BUILD [pin]]
# shellcheck source=tests/sim/find_bug.sh
. "$(dirname "$0")/../sim/find_bug.sh"
build=${1:-build}
list=$(dirname "$0")/bugs.txt
most_variants=30
most_seeds=5000
passed=0 failed=0 pinned=

note() { # STATUS TEXT
    if [ "$1" = 0 ]; then passed=$((passed + 1)); else failed=$((failed + 1)); printf 'not ok %s\n' "$2"; fi
}

search() { # CHECKER COMMAND...
    wanted=$1
    shift
    for variant in $(seq 0 $most_variants); do
        seed=$((first + (variant << 32)))
        if found=$(find_bug "$wanted" $seed $seed "$@"); then return; fi
    done
    found=$(find_bug "$wanted" "$first" $((first + most_seeds)) "$@")
}

while read -r program bug pin checker; do
    first=${pin#*:}
    scene=${pin%"$first"}
    case $program.$bug in
    sim.GROUP_FOLLOWER_*) options="--followers --until-failure" ;;
    sim.GROUP_SHARD_*) options="--shards --until-failure" ;;
    sim.GROUP_SPLIT_*) options="--splits --until-failure" ;;
    sim.GROUP_ARCHIVE_*) options="--archives --until-failure" ;;
    sim.GROUP_DC_*) options="--placement --until-failure" ;;
    sim.*) options="--groups --until-failure" ;;
    raft-sim.LAG_*) options=--slow ;;
    *) options= ;;
    esac
    options="$options${scene:+ --scene ${scene%:}}"
    # shellcheck disable=SC2086
    if search "$checker" "$build/$program" $options --bug "$bug"; then
        "$build/$program" $options --seeds "$found" >/dev/null 2>&1 && first=$found
        note $? "$program finds $bug with seed $found, which also fails without it"
    else
        note 1 "$program misses $bug: $found"
    fi
    pinned="$pinned$program $bug $scene$first $checker
"
done <"$list"

for bug in $("$build/sim" --list-bugs | grep -o '^GROUP_[A-Z_]*' | sed 's/^/sim./') \
    $("$build/raft-sim" --list-bugs | sed 's/ .*//; s/^/raft-sim./'); do
    # A scene of the groups may find a bug of Raft.
    grep -q -e "^$bug " -e "^sim RAFT_${bug#raft-sim.} " "$list" || note 1 "$list lacks ${bug#*.}"
done

[ "${2:-}" != pin ] || printf %s "$pinned" >"$list"
echo "$passed passed, $failed failed"
[ "$failed" = 0 ]
