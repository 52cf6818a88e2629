#!/usr/bin/env bash
# Runs a broker with default settings on hosts of several sizes. Each row prints the resource plan, fills half of the volume with
# messages, and checks that all of them are kept. Needs root, mkfs.ext4 and a memory cgroup (v1 or v2).
#
#   BIN=target/release tests/deploy/hosts/sizes.sh
#   CORES="1 64" VOLUMES_GIB=2 MEMORY_MIB=512 tests/deploy/hosts/sizes.sh
set -euo pipefail
BIN=$(realpath "${BIN:-target/release}")
export BIN NAMESRV_ADDR=127.0.0.1:9876

if [ "${1:-}" != row ]; then
    failed=0
    for volume in ${VOLUMES_GIB:-2 20}; do
        for memory in ${MEMORY_MIB:-512 4096}; do
            for cores in ${CORES:-1 8 64}; do
                unshare --mount --net "$0" row "$cores" "$volume" "$memory" || failed=1
            done
        done
    done
    exit $failed
fi

cores=$2 volume=$3 memory=$4
messages=$((volume * 512)) # of 1 MiB each
work=$(mktemp -d)
if group=$(grep -oP '^\d+:memory:\K.*' /proc/self/cgroup); then
    group=/sys/fs/cgroup/memory$group/ringmq-$$ limit=memory.limit_in_bytes
else
    # In v2 only a group without processes can delegate the controller, so this one is a child of the root.
    group=/sys/fs/cgroup/ringmq-$$ limit=memory.max
fi

finish() {
    local status=$?
    [ $status = 0 ] || { echo "FAILED"; tail -n 20 "$work"/*.log; }
    set +e
    jobs -p | xargs -r kill -9
    wait
    umount "$work/volume"
    rmdir "$group"
    rm -rf --one-file-system "$work"
    exit $status
} 2>/dev/null
trap finish EXIT

await_boot() { # pid, log
    until grep -qs 'boot success' "$2"; do
        kill -0 "$1"
        sleep 0.2
    done
}

echo "== cores=$cores, volume $volume GiB, memory limit $memory MiB"
ip link set lo up
mkdir "$work/volume" "$group"
truncate -s "${volume}G" "$work/image"
mkfs.ext4 -q -E lazy_journal_init=1 "$work/image"
mount -o loop,noinit_itable "$work/image" "$work/volume"
echo $((memory << 20)) >"$group/$limit"

HOME=$work "$BIN/mqnamesrv" >"$work/namesrv.log" 2>&1 &
await_boot $! "$work/namesrv.log"
printf 'brokerIP1=127.0.0.1\nstorePathRootDir=%s\ncores=%s\n' "$work/volume/store" "$cores" >"$work/broker.conf"
sh -c 'echo 0 >"$0/cgroup.procs" && exec "$@"' "$group" "$BIN/mqbroker" -c "$work/broker.conf" >"$work/broker.log" 2>&1 &
broker=$!
await_boot $broker "$work/broker.log"
grep -oP '(resource plan|memory|disk|descriptors): .*' "$work/broker.log"

"$BIN/mqbench" produce --topic fill --queues 64 --connections 2 --cores 1 --size 1048576 --quantity $messages \
    --verify --slo 'errors<1' --quiet >"$work/mqbench.log" 2>&1
# Retention runs every 10 seconds.
sleep 25
kept=$("$BIN/mqadmin" topicStatus -t fill --no-headers | awk '$3 ~ /^[0-9]+$/ { kept += $4 - $3 } END { print kept }')
peak=$(awk '/VmHWM/ { print int($2 / 1024) }' /proc/$broker/status)
echo "kept $kept of $messages messages; peak memory $peak MiB; volume$(df --output=pcent "$work/volume" | tail -n 1) used"
[ "$kept" = $messages ]
