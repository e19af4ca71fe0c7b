#!/usr/bin/env bash
# Compares the simulator with real meshes on this machine and prints a table. Takes six minutes.
#
#   simulations/study/reality.sh [MESH [ROUNDS]]
#
# MESH is the program (default: mesh), ROUNDS the number of measurements of each mesh (default: 3). A mesh with as many nodes, whose
# thunks do nothing, first measures the cost of a thunk (mesh sim calibrate). The thunks of the comparison sleep.
set -euo pipefail
export LC_ALL=C
mesh=$(realpath "$(command -v "${1:-mesh}")")
rounds=${2:-3}
here=$(realpath "$(dirname "$0")")
out=$(mktemp -d)
trap 'rm -rf "$out"' EXIT

# real WORKERS SLOTS COUNT SECONDS: prints the measured seconds, and writes the recording and the CPU times to $out.
real() {
    "$here/../../tests/measure/bench-mesh" --mesh "$mesh" --workers "$1" --slots "$2" --count "$3" --seconds "$4" \
        --trace "$out" sleeps >"$out/said"
    # The second measurement, for which the workers already have the program.
    sed -n 's/^sleeps: .*: \([0-9.]*\) s;.*/\1/p' "$out/said" | tail -n 1
}

# simulated WORKERS SLOTS COUNT SECONDS SETTING…: prints the predicted seconds.
simulated() {
    local workers=$1 slots=$2 count=$3 seconds=$4
    shift 4
    "$mesh" sim run "$here/../scenarios/loopback.toml" --set "platform.hosts.1.count=$workers" \
        --set "platform.hosts.1.cores=$slots" --set "workload.tasks=$count" --set "workload.work=$seconds" \
        "${@/#/--set=}" 2>"$out/said" | awk '$1 == "makespan_s" { print $2 }'
}

# calibrated WORKERS SLOTS: prints the costs of the machine as settings, measured with 1000 thunks that do nothing. A second of
# CPU time for a thousand thunks is a millisecond for each.
calibrated() {
    real "$1" "$2" 1000 0 >"$out/took"
    "$mesh" sim calibrate "$out/trace.json" --cores "$(nproc)" --submit "$(awk '{ print $1 }' "$out/cpu")" \
        --lease "$(awk '{ print $2 }' "$out/cpu")" |
        sed -n 's/^\([a-z]*\) = "\{0,1\}\([0-9][^"]*\)"\{0,1\}$/platform.machines.0.\1=\2/p'
}

echo "| workers x slots | thunks | cost of a thunk | real, s | simulated, s | simulated / mean of real | without the shared machine |"
echo "|---|---|---|---|---|---|---|"
free=(platform.machines.0.submit=0 platform.machines.0.lease=0 platform.machines.0.sandbox=0)
while read -r workers slots count seconds; do
    mapfile -t costs < <(calibrated "$workers" "$slots")
    each=$(printf '%s\n' "${costs[@]}" | awk -F'[= ]' '/ ms$/ { sum += $2 } END { print sum }')
    times=()
    for ((round = 0; round < rounds; round++)); do times+=("$(real "$workers" "$slots" "$count" "$seconds")"); done
    with=$(simulated "$workers" "$slots" "$count" "$seconds" "${costs[@]}")
    without=$(simulated "$workers" "$slots" "$count" "$seconds" "${free[@]}")
    printf '%s\n' "${times[@]}" | awk -v shape="$workers x $slots | $count x $seconds s" -v each="$each" -v with="$with" -v without="$without" '
        { sum += $1; all = all (NR > 1 ? ", " : "") $1 }
        END { mean = sum / NR
            printf "| %s | %.1f ms | %s | %.2f | %.2f | %.2f |\n", shape, each, all, with, with / mean, without / mean }'
done <<'END'
32 4 1000 1
32 4 128 1
8 4 200 1
1 2 40 1
END
