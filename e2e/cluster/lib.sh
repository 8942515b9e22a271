# Paths, addresses and functions that the scripts in this directory share.
# shellcheck shell=bash disable=SC2034 # The scripts that source this file use the variables.

HERE=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
# The path must be short, because the path of a Unix socket has at most 107 bytes.
WORK=${CHAT_E2E_DIR:-${TMPDIR:-/tmp}/chatd-e2e-$(id -u)}
TOOLS=$WORK/tools
RUN=$WORK/clusters/${CHAT_E2E_CLUSTER:-default}
CGROUP=chatd-e2e-$(printf %s "$RUN" | cksum | cut -d' ' -f1)

NET=10.90.0    # The control plane is $NET.1, and node i is $NET.(10+i).
PODS=10.244    # The pods of node i are in $PODS.i.0/24.
SERVICES=10.96 # Services are in $SERVICES.0.0/16.
NODES=(1 2 3 4)
LOAD_NODE=4 # This node is tainted, so that only the test clients run on it.

export PATH=$TOOLS/clients/bin:$TOOLS/kubernetes/bin:$TOOLS/containerd/usr/bin:$PATH:/usr/sbin:/sbin

die() {
	echo "$*" >&2
	exit 1
}

# Programs run from $WORK as root, so another user must not be able to prepare it.
[ ! -e "$WORK" ] || [ -O "$WORK" ] || die "$WORK belongs to another user: set CHAT_E2E_DIR to another directory"

pid_of() { cat "$RUN/pid/$1"; }

# A zombie counts as exited, although `kill -0` still finds it.
running() {
	local state
	state=$(cut -d')' -f2- "/proc/$1/stat" 2>/dev/null) && [ "${state:1:1}" != Z ]
}

# A pid file can outlive its process. The start time tells the process from a later one with the same id.
start_time() { cut -d')' -f2- "/proc/$1/stat" 2>/dev/null | cut -d' ' -f21; }

alive() {
	[ -s "$RUN/pid/$1" ] && running "$(pid_of "$1")" &&
		[ "$(start_time "$(pid_of "$1")")" = "$(cat "$RUN/pid/$1.started")" ]
}

# spawn NAME COMMAND... starts a daemon in its own process group, with its output in $RUN/log/NAME.
spawn() {
	local name=$1
	shift
	setsid "$@" >>"$RUN/log/$name" 2>&1 </dev/null &
	echo $! >"$RUN/pid/$name"
	start_time $! >"$RUN/pid/$name.started"
}

# stop NAME kills the process group of a daemon and waits until its leader has exited.
stop() {
	local pid
	if alive "$1"; then
		pid=$(pid_of "$1")
		kill -KILL -- "-$pid"
		while running "$pid"; do sleep 0.05; done
	fi
	rm -f "$RUN/pid/$1" "$RUN/pid/$1.started"
}

# The control plane has a network namespace of its own, which the process `net` holds.
control_net() { echo "--net=/proc/$(pid_of net)/ns/net"; }
in_control() { nsenter "$(control_net)" "$@"; }
spawn_in_control() { spawn "$1" nsenter "$(control_net)" "${@:2}"; }
k() { in_control kubectl --kubeconfig "$RUN/admin.conf" --cache-dir "$RUN/cache" "$@"; }

# wait_for SECONDS WHAT COMMAND... repeats a command until it succeeds.
wait_for() {
	local limit=$1 what=$2 deadline=$((SECONDS + $1))
	shift 2
	until "$@" >/dev/null 2>&1; do
		[ $SECONDS -lt $deadline ] || die "timed out after $limit s waiting for $what; the logs are in $RUN/log"
		sleep 0.3
	done
}

# render FILE [SED_EXPRESSION] prints a file of conf/ with its @PLACEHOLDERS@ filled in.
render() {
	sed -e "s|@RUN@|$RUN|g; s|@TOOLS@|$TOOLS|g; s|@NET@|$NET|g; s|@PODS@|$PODS|g; s|@CGROUP@|$CGROUP|g" \
		-e "${2:-}" "$HERE/conf/$1"
}

start_apiserver() {
	local pki=$RUN/pki
	spawn_in_control kube-apiserver kube-apiserver \
		--etcd-servers=http://127.0.0.1:2379 --advertise-address="$NET.1" --secure-port=6443 \
		--service-cluster-ip-range="$SERVICES.0.0/16" \
		--client-ca-file="$pki/ca.crt" --tls-cert-file="$pki/apiserver.crt" --tls-private-key-file="$pki/apiserver.key" \
		--service-account-issuer=https://kubernetes.default.svc.cluster.local \
		--service-account-key-file="$pki/sa.key" --service-account-signing-key-file="$pki/sa.key" \
		--authorization-mode=Node,RBAC --enable-admission-plugins=NodeRestriction,OwnerReferencesPermissionEnforcement \
		--kubelet-certificate-authority="$pki/ca.crt" --kubelet-preferred-address-types=InternalIP \
		--kubelet-client-certificate="$pki/admin.crt" --kubelet-client-key="$pki/admin.key" \
		--admission-control-config-file="$HERE/conf/admission.yaml" \
		--audit-policy-file="$HERE/conf/audit-policy.yaml" --audit-log-path="$RUN/log/audit" \
		--default-not-ready-toleration-seconds=30 --default-unreachable-toleration-seconds=30
	wait_for 180 "the API server" k get --raw /readyz
	# The controller manager exits if it starts before the API server has created the bootstrap roles.
	spawn_in_control kube-controller-manager kube-controller-manager --kubeconfig="$RUN/kube-controller-manager.conf" \
		--secure-port=0 --leader-elect=false --use-service-account-credentials \
		--root-ca-file="$pki/ca.crt" --service-account-private-key-file="$pki/sa.key" \
		--node-monitor-grace-period=20s --node-monitor-period=2s
}

# A real controller manager exits when it cannot renew its lease. This one has none, and would evict the pods of
# healthy nodes, whose heartbeats it sees up to a minute late after the outage.
stop_apiserver() {
	stop kube-apiserver
	stop kube-controller-manager
}

# The pid of process 1 of node $1, as the host sees it.
init_of() {
	local pid
	pid=$(pid_of "n$1")
	grep -Eo '[0-9]+' "/proc/$pid/task/$pid/children"
}

# The kubelet expects its root cgroup in every cgroup v1 hierarchy.
create_cgroup() {
	local hierarchy path part
	for hierarchy in /sys/fs/cgroup/*/; do
		[ ! -e "$hierarchy/cgroup.controllers" ] || continue # This is the cgroup v2 mount of a hybrid layout.
		path=$hierarchy
		for part in "$@"; do
			path=$path/$part
			mkdir -p "$path"
			if [ -e "$path/cpuset.cpus" ]; then # A new cpuset is empty and accepts no process.
				cat "$path/../cpuset.cpus" >"$path/cpuset.cpus"
				cat "$path/../cpuset.mems" >"$path/cpuset.mems"
			fi
		done
	done
}

remove_cgroup() {
	find /sys/fs/cgroup/*/"$1" -depth -type d -exec rmdir {} + 2>/dev/null || true
	! compgen -G "/sys/fs/cgroup/*/$1"
}

start_node() {
	local i=$1 dir=$RUN/nodes/n$1
	create_cgroup "$CGROUP" "n$i"
	mkdir -p "$dir"
	rm -f "$dir/wired"
	# Killing this one process kills the PID namespace, and with it everything on the node.
	spawn "n$i" unshare --net --mount --uts --ipc --pid --fork --kill-child --mount-proc "$HERE/node-init.sh" "$i"
	wait_for 30 "process 1 of n$i" init_of "$i"
	in_control ip link del "v-n$i" 2>/dev/null || true
	in_control ip link add "v-n$i" type veth peer name eth0 netns "$(init_of "$i")"
	in_control ip link set "v-n$i" master br0 up
	in_control ip route replace "$PODS.$i.0/24" via "$NET.$((10 + i))"
	touch "$dir/wired"
}

kill_node() {
	stop "n$1"
	wait_for 60 "the processes of n$1 to exit" remove_cgroup "$CGROUP/n$1"
}

# load_images ARCHIVE... imports OCI archives on every node. They survive a restart of the node.
load_images() {
	local i archive socket
	for i in "${NODES[@]}"; do
		socket=$RUN/nodes/n$i/containerd.sock
		wait_for 120 "containerd on n$i" ctr --address "$socket" version
		for archive in "$@"; do
			nsenter --target "$(init_of "$i")" --mount ctr --address "$socket" --namespace k8s.io images import - \
				<"$archive" >/dev/null
		done
	done
}
