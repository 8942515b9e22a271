#!/usr/bin/env bash
# Installs pinned tools below $CHAT_E2E_DIR unless they are there, and prints the directory with the clients.
#   tools.sh clients   kubectl, helm and promtool
#   tools.sh cluster   the clients and everything that up.sh runs
set -euo pipefail
# shellcheck source-path=SCRIPTDIR
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

# installed NAME VERSIONS succeeds if an installation of exactly these versions has finished.
installed() { [ "$(cat "$TOOLS/$1/installed" 2>/dev/null)" = "$2" ]; }

from_conda_forge() {
	local name=$1
	shift
	! installed "$name" "$*" || return 0
	command -v micromamba >/dev/null || die "micromamba is not installed; it is needed to get $*"
	rm -rf "${TOOLS:?}/$name"
	micromamba create --yes --quiet --prefix "$TOOLS/$name" --channel conda-forge --override-channels "$@" >&2
	echo "$*" >"$TOOLS/$name/installed"
}

# The package is only unpacked, because installing it would start a service on the host.
from_apt() {
	local package=$1 dir=$TOOLS/$1
	! installed "$package" "$package" || return 0
	command -v apt-get >/dev/null || die "apt-get is not installed; it is needed to get $package"
	rm -rf "$dir"
	mkdir "$dir"
	download() { (cd "$dir" && apt-get download -qq -o APT::Sandbox::User=root "$package" >&2); }
	download || { apt-get update -qq >&2 && download; }
	dpkg-deb --extract "$dir"/*.deb "$dir"
	rm "$dir"/*.deb
	echo "$package" >"$dir/installed"
}

case ${1:-} in
clients | cluster) ;;
*) die "usage: $0 clients|cluster" ;;
esac
mkdir -p "$TOOLS"
exec 9>"$TOOLS/lock"
flock 9
from_conda_forge clients kubernetes-client=1.34.3 kubernetes-helm=4.2.0
# The prometheus package of conda-forge has no promtool.
from_apt prometheus
ln -sf "$TOOLS/prometheus/usr/bin/promtool" "$TOOLS/clients/bin/promtool"
if [ "$1" = cluster ]; then
	from_conda_forge kubernetes kubernetes-server=1.34.3 kubernetes-node=1.34.3 \
		etcd=3.4.16 coredns=1.8.4 runc=1.4.1 cni-plugins=1.3.0
	from_apt containerd
fi
echo "$TOOLS/clients/bin"
