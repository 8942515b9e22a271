#!/usr/bin/env bash
# Process 1 of a node. It runs in new network, mount, UTS, IPC and PID namespaces.
#   node-init.sh INDEX
set -euo pipefail
# shellcheck source-path=SCRIPTDIR
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

index=$1
name=n$index
address=$NET.$((10 + index))
dir=$RUN/nodes/$name

hostname "$name"
# The node gets its own /run, /var/lib and /var/log. Volumes are in /run/disk.
mkdir -p "$dir"/{etc,disk,var/lib,var/log}
mount -t tmpfs -o mode=755 tmpfs /run
mkdir -p /run/cni/net.d /run/disk
mount --bind "$dir/var/lib" /var/lib
mount --bind "$dir/var/log" /var/log
mount --bind "$dir/disk" /run/disk

# shadow FILE CONTENT hides a file of the host behind one of the node.
shadow() {
	echo "$2" >"$dir/etc/${1##*/}"
	mount --bind "$dir/etc/${1##*/}" "$1"
}
# The kubelet would change these sysctls for the whole host unless it finds these values.
shadow /proc/sys/vm/overcommit_memory 1
shadow /proc/sys/vm/panic_on_oom 0
shadow /proc/sys/kernel/panic 10
shadow /proc/sys/kernel/panic_on_oops 1
shadow /proc/sys/kernel/keys/root_maxkeys 1000000
shadow /proc/sys/kernel/keys/root_maxbytes 25000000
[ ! -e /etc/machine-id ] || shadow /etc/machine-id "$(md5sum <<<"$dir" | cut -c1-32)"
mount --make-rshared /

until [ -e "$dir/wired" ]; do sleep 0.05; done
ip link set lo up
ip addr add "$address/24" dev eth0
ip link set eth0 up
ip route add default via "$NET.1"
for other in "${NODES[@]}"; do
	[ "$other" = "$index" ] || ip route add "$PODS.$other.0/24" via "$NET.$((10 + other))"
done
echo 1 >/proc/sys/net/ipv4/ip_forward

for file in containerd.toml kubelet.yaml kube-proxy.yaml cni.conflist; do
	render "$file" "s|@NAME@|$name|g; s|@INDEX@|$index|g; s|@DIR@|$dir|g; s|@NOFILE@|$(ulimit -Hn)|g" >"$dir/etc/$file"
done
cp "$dir/etc/cni.conflist" /run/cni/net.d/10-e2e.conflist

# supervise COMMAND... restarts a daemon whenever it exits.
supervise() {
	while :; do
		"$@" >>"$RUN/log/$name-$1" 2>&1 || true
		sleep 1
	done
}

taints=()
[ "$index" != "$LOAD_NODE" ] || taints=(--register-with-taints=e2e.chat.dev/load:NoSchedule)
supervise containerd --config "$dir/etc/containerd.toml" &
until ctr --address "$dir/containerd.sock" --connect-timeout 1s version >/dev/null 2>&1; do sleep 0.1; done
supervise kubelet --config="$dir/etc/kubelet.yaml" --kubeconfig="$RUN/$name.conf" --node-ip="$address" \
	--node-labels="topology.kubernetes.io/zone=z$(((index - 1) % 3 + 1))" --housekeeping-interval=1m "${taints[@]}" &
supervise kube-proxy --config="$dir/etc/kube-proxy.yaml" &
# As process 1, this shell also reaps orphans.
while :; do wait -n || sleep 1; done
