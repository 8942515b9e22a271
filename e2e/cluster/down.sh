#!/usr/bin/env bash
# Stops the cluster and removes its processes, namespaces, cgroups and files. The tools stay.
# The logs move to $CHAT_E2E_DIR/last-logs.
set -euo pipefail
# shellcheck source-path=SCRIPTDIR
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

[ -e "$RUN" ] || exit 0
for i in "${NODES[@]}"; do kill_node "$i"; done
for daemon in provisioner coredns kube-scheduler kube-controller-manager kube-apiserver etcd net; do stop "$daemon"; done
wait_for 60 "the cgroup $CGROUP to be empty" remove_cgroup "$CGROUP"
! grep " $RUN/" /proc/self/mounts >&2 || die "unmount these file systems, then run $0 again"
rm -rf "$WORK/last-logs"
[ ! -d "$RUN/log" ] || mv "$RUN/log" "$WORK/last-logs"
rm -rf "$RUN"
