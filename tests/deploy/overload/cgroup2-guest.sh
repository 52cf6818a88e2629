#!/bin/busybox sh
# Process 1 of the machine that cgroup2.sh boots. Runs /command on the host's files, in its own cgroup.
set -e
/bin/busybox --install -s /bin
/bin/busybox mkdir -p /proc
/bin/busybox mount -t proc proc /proc
trap 'poweroff -f' EXIT
depmod
modprobe -a virtio_pci virtio_blk 9pnet_virtio 9p crc32c_generic ext4
mount -t 9p -o ro,trans=virtio,cache=loose,msize=512000 host /host
mount -t proc proc /host/proc
mount -t sysfs sysfs /host/sys
mount -t devtmpfs devtmpfs /host/dev
mount -t ext4 /host/dev/vda /host/run

cgroups=/host/sys/fs/cgroup
mount -t cgroup2 cgroup2 $cgroups
echo +memory >$cgroups/cgroup.subtree_control
mkdir $cgroups/test
# On a machine this small, the default limit for all sockets is below the broker's memory limit, and would protect the broker.
echo 393216 458752 524288 >/proc/sys/net/ipv4/tcp_mem
ulimit -n 20000
export PATH=/usr/sbin:/usr/bin:/sbin:/bin TMPDIR=/run SLOWDOWN=20
chroot /host /bin/bash -c "echo 0 >/sys/fs/cgroup/test/cgroup.procs && exec $(cat /command)"
