#!/usr/bin/env bash
# Records builds in the office of tests/measure/office, replays each, and prints a table. Needs root and two idle cores.
#
#   cargo build --release --workspace --bins --example mesh-tests-delay
#   simulations/study/office.sh target/release/mesh DIRECTORY
#
# DIRECTORY keeps the recordings. Each build runs twice: in a new project, and after another edit of the same files.
set -euo pipefail
export LC_ALL=C
[ $# -eq 2 ] || { echo "usage: $0 MESH DIRECTORY" >&2 && exit 2; }
mesh=$(realpath "$(command -v "$1")")
delay=${MESH_TESTS_DELAY:-$(dirname "$mesh")/examples/mesh-tests-delay}
cases=(full edit-20 edit-4)
mkdir -p "$2"
MESH=$mesh "$(dirname "$0")/../../tests/measure/office/run" "${cases[@]}" --tools mesh --runs 1 --delay "$delay" --traces "$2" >&2

echo "| recording | real, s | replayed, s | replayed / real |"
echo "|---|---|---|---|"
number=0
for name in "${cases[@]}"; do
    for recording in "$name.json" "$name-again.json"; do
        mv "$2/$((++number)).json" "$2/$recording"
        "$mesh" sim replay "$2/$recording" --hosts 0 --seeds 10 2>&1 | awk -v name="$recording" '
            $1 == "recorded:" { recorded = $5 }
            $1 == "makespan_s" { printf "| `%s` | %.2f | %.2f ± %.2f | %.3f |\n", name, recorded, $2, $4, $2 / recorded }'
    done
done
