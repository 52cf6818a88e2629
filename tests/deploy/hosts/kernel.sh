#!/usr/bin/env bash
# Runs kernel-guest.sh on a Debian kernel under qemu, with software emulation, an ext4 disk and no network device.
# Needs qemu-system-x86, cpio and mkfs.ext4, and two packages, which are unpacked and not installed:
#
#   apt-get download busybox-static linux-image-6.1.0-N-amd64
#   BIN=target/release tests/deploy/hosts/kernel.sh linux-image-*.deb busybox-static_*.deb
set -euo pipefail
[ $# = 2 ] || { echo "usage: $0 KERNEL.deb BUSYBOX-STATIC.deb" >&2; exit 2; }
BIN=${BIN:-target/release}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=$work/root
mkdir -p "$root"/{bin,dev,proc,sys,data} "$work/kernel"

dpkg-deb --fsys-tarfile "$1" | tar -x -C "$work/kernel" --wildcards '*/vmlinuz-*' \
    '*/virtio*.ko' '*/ext4.ko' '*/jbd2.ko' '*/mbcache.ko' '*/crc16.ko' '*/crc32c_generic.ko'
cp -r "$work/kernel/lib" "$root"
dpkg-deb --fsys-tarfile "$2" | tar -xO --wildcards '*/bin/busybox' >"$root/bin/busybox"
chmod +x "$root/bin/busybox"
for program in mqbroker mqnamesrv mqadmin mqbench mqstore; do
    strip -o "$root/bin/$program" "$BIN/$program"
done
ldd "$BIN/mqbroker" | grep -o '/[^ ]*' | xargs cp --parents -L -t "$root"
install "$(dirname "$0")/kernel-guest.sh" "$root/init"
(cd "$root" && find . | cpio --quiet -o -H newc) >"$work/initramfs"
truncate -s 4G "$work/disk"
mkfs.ext4 -q "$work/disk"

timeout "${TIMEOUT:-1200}" qemu-system-x86_64 -accel tcg -cpu max -smp 2 -m 2048 -nic none -nographic -no-reboot \
    -kernel "$work"/kernel/boot/vmlinuz-* -initrd "$work/initramfs" -append 'console=ttyS0 quiet panic=-1' \
    -drive "file=$work/disk,format=raw,if=virtio" </dev/null | tee "$work/console"
grep -q '^PASSED' "$work/console"
