#!/bin/bash
# Process 1 of the node that node.sh boots. It stays, to collect the processes that containerd detaches.
set -eu
export PATH=/usr/local/bin:/usr/sbin:/usr/bin
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t cgroup2 cgroup2 /sys/fs/cgroup
# As under systemd. In the root cgroup, each busy thread of the daemons would get as much CPU time as all pods together.
mkdir /sys/fs/cgroup/system.slice
echo $$ >/sys/fs/cgroup/system.slice/cgroup.procs
echo +cpu >/sys/fs/cgroup/cgroup.subtree_control
mount -t devtmpfs devtmpfs /dev
mount -t tmpfs run /run
mount --make-rshared /
depmod
modprobe -a overlay br_netfilter nf_conntrack
hostname node
ip link set lo up
ip link set eth0 up
ip address add 10.0.0.2/24 dev eth0
ip route add default via 10.0.0.1
echo 1 >/proc/sys/net/ipv4/ip_forward
# With containerd 1 under a recent systemd, containers inherit this limit.
echo 1073741816 >/proc/sys/fs/nr_open
ulimit -n 1073741816

cd /etc/kubernetes
containerd --config containerd.toml --log-level warn &
until [ -S /run/containerd/containerd.sock ]; do sleep 1; done
ctr --namespace k8s.io images import /images.tar
kube-proxy --kubeconfig kubeconfig --proxy-mode nftables --cluster-cidr 10.1.0.0/24 &
kubelet --kubeconfig kubeconfig --config kubelet.json --node-ip 10.0.0.2 --housekeeping-interval 60s &
wait
