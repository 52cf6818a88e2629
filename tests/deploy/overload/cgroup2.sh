#!/usr/bin/env bash
# Runs one cell of the overload test under cgroup v2, which also counts socket buffers. It boots a Debian kernel in qemu, without
# a network device, and with this host's files read-only. Emulation is slow, so the cell has no slave, no Java client and
# a long heartbeat timeout. Needs the same tools and packages as ../hosts/kernel.sh. Further arguments go to main.py.
#
#   BIN=target/release tests/deploy/overload/cgroup2.sh linux-image-*.deb busybox-static_*.deb
set -euo pipefail
[ $# -ge 2 ] || { echo "usage: $0 KERNEL.deb BUSYBOX-STATIC.deb [OPTION...]" >&2; exit 2; }
here=$(dirname "$(realpath "$0")")
. "$here/../hosts/qemu.sh"

unpack "$1" "$2" '*/9p*.ko' '*/netfs.ko' '*/fscache.ko'
mkdir "$root/host"
install "$here/cgroup2-guest.sh" "$root/init"
printf '%q ' "$(python3 -c 'import sys; print(sys.executable)')" -B "$here/main.py" "$(realpath "${BIN:-target/release}")" \
    --memory 512 --cores 1 --transport remoting --no-java --no-slave --seconds 120 \
    --set controllerHeartBeatTimeoutMills=30000 "${@:3}" >"$root/command"
truncate -s 8G "$work/disk"
mkfs.ext4 -q "$work/disk"

boot -m 4096 -virtfs local,path=/,mount_tag=host,security_model=none,readonly=on,multidevs=remap
grep -q '^PASSED' "$work/console"
