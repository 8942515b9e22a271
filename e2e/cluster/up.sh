#!/usr/bin/env bash
# Starts a Kubernetes cluster with four nodes. `cargo xtask e2e` runs this script after tools.sh.
#   up.sh ARCHIVE...   the OCI archives to import, which must include localhost/pause:1
set -euo pipefail
# shellcheck source-path=SCRIPTDIR
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

[ $# -gt 0 ] || die "usage: $0 ARCHIVE..."
[ "$(id -u)" = 0 ] || die "the local cluster needs root"
command -v kubelet >/dev/null || die "the tools are missing: run $HERE/tools.sh cluster"
[ ! -e "$RUN" ] || die "$RUN is in use: run $HERE/down.sh"
mkdir -p "$RUN"/{pid,log}
mkdir -m 700 "$RUN"/{pki,etcd}
PKI=$RUN/pki

# certificate NAME SUBJECT [SUBJECT_ALT_NAMES] also writes the kubeconfig $RUN/NAME.conf.
certificate() {
	openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -keyout "$PKI/$1.key" -subj "$2" 2>/dev/null |
		openssl x509 -req -CA "$PKI/ca.crt" -CAkey "$PKI/ca.key" -CAcreateserial -days 365 -out "$PKI/$1.crt" 2>/dev/null \
			-extfile <(printf 'keyUsage=digitalSignature\nextendedKeyUsage=serverAuth,clientAuth\n%s\n' "${3:+subjectAltName=$3}")
	cat >"$RUN/$1.conf" <<-EOF
		apiVersion: v1
		kind: Config
		current-context: e2e
		clusters: [{name: e2e, cluster: {server: "https://$NET.1:6443", certificate-authority: "$PKI/ca.crt"}}]
		users: [{name: $1, user: {client-certificate: "$PKI/$1.crt", client-key: "$PKI/$1.key"}}]
		contexts: [{name: e2e, context: {cluster: e2e, user: $1}}]
	EOF
	chmod 600 "$RUN/$1.conf"
}

openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -keyout "$PKI/ca.key" -out "$PKI/ca.crt" \
	-days 365 -subj /CN=e2e-ca 2>/dev/null
openssl genrsa -out "$PKI/sa.key" 2048 2>/dev/null
certificate apiserver /CN=kube-apiserver "DNS:kubernetes.default.svc,IP:127.0.0.1,IP:$NET.1,IP:$SERVICES.0.1"
certificate admin /O=system:masters/CN=admin
for component in kube-controller-manager kube-scheduler kube-proxy; do certificate "$component" "/CN=system:$component"; done
for i in "${NODES[@]}"; do certificate "n$i" "/O=system:nodes/CN=system:node:n$i" "DNS:n$i,IP:$NET.$((10 + i))"; done

# The namespace has no route to the outside, and the network of the host stays as it is.
has_own_network() { [ "$(readlink "/proc/$(pid_of net)/ns/net")" != "$(readlink /proc/self/ns/net)" ]; }
spawn net unshare --net sleep infinity
wait_for 30 "the network namespace" has_own_network
alive net || die "cannot create a network namespace: $(cat "$RUN/log/net")"
in_control ip link set lo up
in_control ip link add br0 type bridge
in_control ip addr add "$NET.1/24" dev br0
in_control ip link set br0 up
in_control sh -c 'echo 1 >/proc/sys/net/ipv4/ip_forward'

spawn_in_control etcd etcd --data-dir "$RUN/etcd" --unsafe-no-fsync --logger zap --log-level warn \
	--listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379 \
	--listen-peer-urls http://127.0.0.1:2380
start_apiserver
spawn_in_control kube-scheduler kube-scheduler --kubeconfig="$RUN/kube-scheduler.conf" --secure-port=0 --leader-elect=false
render Corefile >"$RUN/Corefile"
spawn_in_control coredns coredns -conf "$RUN/Corefile"
spawn provisioner "$HERE/provisioner.sh"
for i in "${NODES[@]}"; do start_node "$i"; done
# By default, all nodes together would get the CPU share of a single process on a busy host.
echo $((1024 * ${#NODES[@]})) >"/sys/fs/cgroup/cpu/$CGROUP/cpu.shares"
k apply --filename "$HERE/conf/storage-class.yaml" >/dev/null
load_images "$@"

for i in "${NODES[@]}"; do
	wait_for 180 "node n$i" k wait --for=condition=Ready "node/n$i" --timeout=10s
	# A node is Ready without kube-proxy, but no Service works on it.
	wait_for 120 "kube-proxy on n$i" nsenter --target "$(init_of "$i")" --net nft list table ip kube-proxy
done
wait_for 120 "the default service account" k get serviceaccount default
for daemon in etcd kube-apiserver kube-controller-manager kube-scheduler coredns provisioner; do
	alive "$daemon" || die "$daemon has exited: see $RUN/log/$daemon"
done
echo "The cluster is ready after $SECONDS s. Try: $HERE/ctl.sh exec kubectl get nodes"
