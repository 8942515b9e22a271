#!/usr/bin/env bash
# Works with the running cluster. NODE is one of n1 to n4.
#   ctl.sh exec COMMAND...         runs a command that can reach the cluster, with kubectl and helm in its PATH
#   ctl.sh running                 succeeds if the cluster runs
#   ctl.sh network                 prints the network namespace of the control plane and its address there
#   ctl.sh load ARCHIVE...         imports OCI archives on every node
#   ctl.sh kill-container NODE ID  sends SIGKILL to a container
#   ctl.sh power-off NODE          kills every process of a node and keeps its disk
#   ctl.sh power-on NODE           starts the node again
#   ctl.sh wipe NODE VOLUME        deletes the files of a PersistentVolume on a node that is powered off
#   ctl.sh partition NODE          takes the network link of a node down
#   ctl.sh heal NODE               brings the link up again
#   ctl.sh stop-apiserver          kills the API server and the controller manager
#   ctl.sh start-apiserver         starts them again
#   ctl.sh audit-log               prints the write requests of the operator, one JSON object per line
#   ctl.sh node NODE COMMAND...    runs a command in all namespaces of a node
set -euo pipefail
# shellcheck source-path=SCRIPTDIR
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

usage() { die "$(sed -n 's/^#   //p' "$0")"; }

[ $# -gt 0 ] || usage
command=$1
shift
alive net || die "no cluster runs in $RUN: start one with 'cargo xtask e2e --keep quick-start'"
case $command in
kill-container | power-off | power-on | wipe | partition | heal | node)
	[[ ${1:-} == n[1-4] ]] || usage
	node=$1 i=${1#n}
	shift
	;;
esac
case $command in
exec) KUBECONFIG=$RUN/admin.conf KUBECACHEDIR=$RUN/cache exec nsenter "$(control_net)" "$@" ;;
running) ;;
network) echo "/proc/$(pid_of net)/ns/net $NET.1" ;;
load) load_images "$@" ;;
kill-container) ctr --address "$RUN/nodes/$node/containerd.sock" --namespace k8s.io tasks kill --signal KILL "$1" ;;
power-off) kill_node "$i" ;;
power-on) alive "$node" || start_node "$i" ;;
wipe)
	! alive "$node" || die "$node is running: power it off first"
	[[ ${1:-} == pvc-* && $1 != */* ]] || usage
	rm -r "$RUN/nodes/$node/disk/$1"
	;;
partition) in_control ip link set "v-$node" down ;;
heal) in_control ip link set "v-$node" up ;;
stop-apiserver) stop_apiserver ;;
start-apiserver) alive kube-apiserver || start_apiserver ;;
audit-log) cat "$RUN/log/audit" ;;
node) exec nsenter --target "$(init_of "$i")" --all "$@" ;;
*) usage ;;
esac
