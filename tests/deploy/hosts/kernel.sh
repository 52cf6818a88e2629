#!/usr/bin/env bash
# Runs kernel-guest.sh on a Debian kernel under qemu, with software emulation, an ext4 disk and no network device.
# Needs qemu-system-x86, cpio and mkfs.ext4, and two packages, which are unpacked and not installed:
#
#   apt-get download busybox-static linux-image-6.1.0-N-amd64
#   BIN=target/release tests/deploy/hosts/kernel.sh linux-image-*.deb busybox-static_*.deb
set -euo pipefail
[ $# = 2 ] || { echo "usage: $0 KERNEL.deb BUSYBOX-STATIC.deb" >&2; exit 2; }
BIN=${BIN:-target/release}
. "$(dirname "$0")/qemu.sh"

unpack "$1" "$2"
mkdir "$root/data"
for program in mqbroker mqnamesrv mqadmin mqbench mqstore; do
    strip -o "$root/bin/$program" "$BIN/$program"
done
# The guest has no ld.so.cache, so it searches only the default directories.
ldd "$BIN/mqbroker" | grep -o '/[^ ]*' | xargs cp -L -t "$root/lib"
ln -s lib "$root/lib64"
install "$(dirname "$0")/kernel-guest.sh" "$root/init"
truncate -s 4G "$work/disk"
mkfs.ext4 -q "$work/disk"

boot -m 2048
grep -q '^PASSED' "$work/console"
