#!/bin/busybox sh
# Process 1 of the machine that kernel.sh boots. In each flush mode: verified sends to a synchronous master and its slave, then
# kill -9 of the master under load with its page cache dropped, then a comparison of both stores.
/bin/busybox --install -s /bin
export PATH=/bin HOME=/data NAMESRV_ADDR=127.0.0.1:9876
set -e
trap '[ $? = 0 ] || { echo FAILED; tail -n 25 /data/*.log; }; poweroff -f' EXIT
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
depmod
for module in virtio_pci virtio_blk crc32c_generic ext4; do modprobe $module; done
mount -t ext4 /dev/vda /data
ip link set lo up
echo
echo "kernel $(uname -r)"

start() { # Arguments: name, command. Sets $started.
    log=/data/$1.log
    shift
    : >"$log"
    "$@" >>"$log" 2>&1 &
    started=$!
    until grep -q 'boot success' "$log"; do
        kill -0 $started
        sleep 1
    done
}

configure() { # name, port, id, role
    printf '%s\n' "brokerName=$mode" brokerIP1=127.0.0.1 "listenPort=$2" "brokerId=$3" "brokerRole=$4" "flushDiskType=$mode" \
        "storePathRootDir=/data/$mode-$1" mappedFileSizeCommitLog=8388608 cores=2 \
        slaveTimeout=30000 syncFlushTimeout=30000 >"/data/$1.conf"
}

produce() {
    mqbench produce --topic "$mode" --queues 4 --connections 2 --cores 1 --verify --quiet "$@"
}

stored() {
    mqadmin topicStatus -t "$mode" --no-headers --timeout 30 | awk '$3 ~ /^[0-9]+$/ { sum += $4 } END { print sum + 0 }'
}

duration=${DURATION:-40}
start namesrv mqnamesrv
for mode in ASYNC_FLUSH SYNC_FLUSH; do
    echo "== $mode: sends and replication"
    configure master 10911 0 SYNC_MASTER
    configure slave 10921 1 SLAVE
    start master mqbroker -c /data/master.conf
    master=$started
    start slave mqbroker -c /data/slave.conf
    slave=$started
    grep -E 'I/O path|page cache|not available|statx' /data/master.log
    until mqadmin sendMessage -t "probe-$mode" -p probe 2>&1 | grep -q SEND_OK; do
        mqadmin updateTopic -b 127.0.0.1:10911 -t "probe-$mode" >/dev/null || true
    done
    produce --size 65536 --quantity 400 --slo 'errors<1'

    echo "== $mode: kill -9 under load"
    # Sends fail while the master is down, but most must succeed, and none of those may be lost.
    produce --size 16384 --rate 10 --warmup 0 --duration "$duration" --slo "errors<$((duration * 5))" &
    load=$!
    until [ "$(stored)" -ge 420 ]; do kill -0 $load; done
    kill -9 $master
    wait $master || true
    sync
    echo 1 >/proc/sys/vm/drop_caches
    start master mqbroker -c /data/master.conf
    master=$started
    wait $load
    # Acknowledged only when the slave has caught up in every shard.
    produce --quantity 20 --slo 'errors<1' >/data/last.log

    kill $slave $master
    wait $slave
    wait $master
    for name in master slave; do
        mqstore verify "/data/$mode-$name" 2>/data/verify.log
        mqstore dump --topic "$mode" "/data/$mode-$name" >"/data/$name.dump"
    done
    cmp /data/master.dump /data/slave.dump
    echo "master and slave have the same $(wc -l </data/slave.dump) lines of records"
done
echo PASSED
