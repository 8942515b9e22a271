#!/usr/bin/env bash
# Runs the chatd image in containerd with one volume and no settings, and follows docs/operations/container.md.
#   container.sh ARCHIVE
# It needs root, curl and jq. Everything runs in namespaces of its own, which end with the script.
set -euo pipefail
# shellcheck source-path=SCRIPTDIR
. "$(dirname "${BASH_SOURCE[0]}")/cluster/lib.sh"

[ -f "${1:-}" ] || die "usage: $0 ARCHIVE, which 'cargo xtask image' writes"
if [ $# = 1 ]; then
	hash curl jq || die "a tool is missing: apt-get install curl jq"
	"$HERE/tools.sh" cluster >/dev/null
	scratch=$(mktemp -d)
	trap 'rm -rf "$scratch"; remove_cgroup "${scratch##*/}"' EXIT
	unshare --net --mount --pid --fork --kill-child --mount-proc "$0" "$(realpath "$1")" "$scratch"
	exit
fi

RUN=$2
export CONTAINERD_ADDRESS=$RUN/containerd.sock no_proxy='*'
mount -t tmpfs tmpfs /run
mount -t tmpfs -o size=1g tmpfs "$RUN"
cd "$RUN"
trap '[ $? = 0 ] || tail -n 20 log' EXIT
ip link set lo up
# The node takes requests from this address for those of another machine.
ip address add "$NET.1/32" dev lo
printf 'version = 2\ndisabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.grpc.v1.cri"]\n' >config.toml
containerd --log-level warn --config config.toml --root "$RUN/root" --address "$CONTAINERD_ADDRESS" >>log 2>&1 &
wait_for 60 containerd ctr version
ctr images import "$1" >/dev/null
image=$(ctr images list --quiet)

# A container engine fills a new named volume from the image, with the owner and the mode.
mkdir image
ctr images mount "$image" "$RUN/image" >/dev/null
cp -a image/chatd-data volume
grep -q 'GNU LESSER GENERAL PUBLIC LICENSE' image/usr/share/licenses/SYSTEM-LICENSES.txt || die "the licence of glibc is missing"
grep -q '^tokio ' image/usr/share/licenses/THIRD-PARTY-LICENSES.txt || die "the licences of the crates are missing"

start() {
	ctr run --rm --net-host --cgroup "/${RUN##*/}" --mount "type=bind,src=$RUN/volume,dst=/chatd-data,options=rbind:rw" \
		"$image" chatd >>log 2>&1 &
	container=$!
	wait_for 60 chatd curl --fail http://127.0.0.1:7444/readyz
}

stop_gracefully() {
	ctr tasks kill chatd
	wait "$container"
}

chatctl() { ctr tasks exec --exec-id "$SRANDOM" chatd chatctl "$@" </dev/null; }

# The page's two uses of docker have these equivalents.
docker() {
	case $1 in
	cp) cp "volume/${2#chatd:/chatd-data/}" "$3" ;;
	exec) "${@:3}" ;;
	*) die "cannot run: docker $*" ;;
	esac
}

# prints TEXT COMMAND... fails unless the output of the command has the text.
prints() {
	local output
	output=$("${@:2}" 2>&1) || true
	[[ $output == *"$1"* ]] || die "'${*:2}' has not printed '$1': $output"
}

start
key='' token=''
eval "$(awk '/^## /{ section = $0 } /^```/{ inside = !inside; next } inside && section == "## Send a message"' "$HERE/../../docs/operations/container.md")"

users=server/v1/apps/default/users
prints 'chatd --dev only' chatctl --as alice conversations
prints 'error: 401' curl --fail --cacert cert.pem --connect-to "::$NET.1:" --header 'Authorization: Bearer chatd_dev' "https://localhost:7446/$users"
prints TLS curl --header "Authorization: Bearer $key" "http://$NET.1:7446/$users"
! chatctl --token "$token" --server "ws://$NET.1" --timeout 2 conversations 2>refusal || die "a client has connected without TLS"
prints TLS cat refusal
prints 'curl: (7)' curl "http://$NET.1:7444/readyz"

cat >volume/history.jsonl <<'END'
{"type": "user", "name": "alice"}
{"type": "user", "name": "bob"}
{"type": "message", "from": "bob", "to": "alice", "time": "2019-06-08T12:00:00Z", "text": "An imported message"}
END
chmod a+r volume/history.jsonl
chatctl import --api-key "$key" /chatd-data/history.jsonl

# A new container finds the messages, the certificate and the key of the token in the volume.
stop_gracefully
start
cmp cert.pem volume/tls/cert.pem
prints 'Hello, Bob!' chatctl --token "$token" --server quic://localhost history bob
prints 'An imported message' chatctl --token "$token" --server wss://localhost history bob
stop_gracefully
echo "test the_image_runs_a_node_with_one_volume ... ok"
echo "1 passed, 0 failed, 0 skipped"
