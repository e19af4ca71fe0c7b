#!/usr/bin/env bash
# Records three runs of real nodes, replays each, and prints a table. Takes about a minute, and needs root.
#
#   cargo build --release --workspace --bins --example mesh-tests-delay
#   simulations/study/replays.sh target/release/mesh [DIRECTORY]
#
# DIRECTORY keeps the recordings. Exits with 1 if a replay misses its recording by more than a tenth.
#
# The requester has no slots. Three workers with two slots each run in a second network namespace, and neither namespace
# has a route to the outside. The thunks sleep, so that the workers do not compete for the cores of this machine.
#
#   lan     a gigabit link
#   home    20 Mbit/s up, 100 Mbit/s down and a round trip of 50 ms; the upload is the bottleneck
#   killed  a gigabit link; one worker is killed after four seconds
set -euo pipefail
export LC_ALL=C
mesh=$(realpath "$(command -v "${1:-mesh}")")
delay=${MESH_TESTS_DELAY:-$(dirname "$mesh")/examples/mesh-tests-delay}
[ -x "$delay" ] || { echo "$0: $delay is missing; build it, or set MESH_TESTS_DELAY" >&2 && exit 2; }

# record NAME TRACE: runs in a new network namespace, which becomes that of the requester.
record() {
    local name=$1 trace=$2 up=1000 down=1000 input=200000 output=100000 nodes=() worker number
    work=$(mktemp -d)
    trap 'jobs -p | xargs -r kill 2>/dev/null || true; wait; rm -rf "$work"' EXIT
    cd "$work"
    unshare --net sleep infinity &
    local farm=$!
    until [ "$(readlink "/proc/$farm/ns/net")" != "$(readlink /proc/self/ns/net)" ]; do sleep 0.05; done
    if [ "$name" = home ]; then
        up=20 down=100 input=1000000 output=200000
        # The link exists until its standard input ends, which a pipe that it holds open itself never does.
        mkfifo hold
        "$delay" near far 25 <>hold >link.log &
        until [ -s link.log ]; do kill -0 $!; sleep 0.05; done
    else
        ip link add name near type veth peer name far
    fi
    ip link set far netns "$farm"
    connect near 10.78.0.1 "$up"
    connect far 10.78.0.2 "$down" nsenter --net --target "$farm"

    export MESH_HOME=$work/requester
    "$mesh" init --name requester >log 2>&1
    "$mesh" join --no-mdns --listen /ip4/10.78.0.1/tcp/0 --slots 0 2>>log &
    until "$mesh" peers >/dev/null 2>&1 && ticket=$("$mesh" invite --uses 3 2>>log); do kill -0 $!; sleep 0.1; done
    for worker in 1 2 3; do
        MESH_HOME=$work/$worker MESH_TICKET=$ticket nsenter --net --target "$farm" \
            "$mesh" join --no-mdns --listen /ip4/10.78.0.2/tcp/0 --name "worker$worker" --slots 2 2>>log &
        nodes+=($!)
    done
    until [ "$("$mesh" peers | grep -c ^connected)" = 3 ]; do kill -0 "${nodes[@]}"; sleep 0.1; done

    build_program
    program=$("$mesh" put program)
    for ((number = 0; number < 36; number++)); do
        head -c "$input" /dev/urandom >data
        printf '{"function":{"executable":"/program","arguments":["program","%s","%s"]},' $((900 + number * 7 % 12 * 100)) "$output"
        printf '"inputs":{"/program":{"source":{"value":"%s"},"mode":"executable"},' "$program"
        printf '"/input":{"source":{"value":"%s"}}},"outputs":{"out":"/out"}}\n' "$("$mesh" put data)"
    done >thunks
    # Gossip needs a moment to include new members.
    sleep 2
    if [ "$name" = killed ]; then
        disown "${nodes[0]}"
        (sleep 4 && kill -KILL "${nodes[0]}") &
    fi
    "$mesh" force --slots 0 --trace "$trace" - <thunks >/dev/null 2>>log || { cat log >&2 && return 1; }
}

# connect DEVICE ADDRESS MBITS [COMMAND…]: configures one end of the link, with COMMAND as a prefix.
connect() {
    local device=$1 address=$2 mbits=$3
    shift 3
    "$@" ip link set lo up
    "$@" ip address add "$address/30" dev "$device"
    "$@" ip link set "$device" up
    "$@" tc qdisc add dev "$device" root tbf rate "${mbits}mbit" burst 128kb latency 100ms
}

# The program sleeps for some milliseconds, and copies the first bytes of its input, which cannot be compressed.
build_program() {
    cc -O2 -static -s -x c -o program - <<'END'
#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>
static char bytes[1 << 20];
int main(int count, char **words) {
    if (count != 3) return 2;
    usleep(1000 * atoi(words[1]));
    ssize_t length = read(open("/input", O_RDONLY), bytes, atoi(words[2]));
    return length <= 0 || write(creat("/out", 0644), bytes, length) != length;
}
END
}

if [ -n "${MESH_RECORDING:-}" ]; then
    record "$MESH_RECORDING" "$2/$MESH_RECORDING.json"
    exit
fi
if [ $# -ge 2 ]; then
    mkdir -p "$2"
    out=$(realpath "$2")
else
    out=$(mktemp -d)
    trap 'rm -rf "$out"' EXIT
fi
status=0
echo "| run | recorded, s | replayed, s | replayed / recorded |"
echo "|---|---|---|---|"
for name in lan home killed; do
    MESH_RECORDING=$name timeout 300 unshare --net "$BASH" "$0" "$mesh" "$out"
    "$mesh" sim replay "$out/$name.json" --hosts 0 2>&1 | awk -v name="$name" '
        $1 == "recorded:" { recorded = $5 }
        $1 == "makespan_s" { replayed = $2 }
        END { ratio = replayed / recorded
            printf "| %s | %.2f | %.2f | %.3f |\n", name, recorded, replayed, ratio
            exit ratio < 0.9 || ratio > 1.1 }' || status=1
done
exit "$status"
