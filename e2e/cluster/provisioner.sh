#!/usr/bin/env bash
# The volume provisioner of the storage class `local`. A volume is a directory on the node that the scheduler
# chose for the first pod. Its size is recorded but not enforced.
set -uo pipefail
# shellcheck source-path=SCRIPTDIR
. "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

# The volume type is `local`, because the kubelet applies no fsGroup to a hostPath volume.
provision() {
	local namespace=$1 claim=$2 uid=$3 node=$4 size=$5
	mkdir -p "$RUN/nodes/$node/disk/pvc-$uid"
	k apply --server-side --filename - <<-EOF
		apiVersion: v1
		kind: PersistentVolume
		metadata:
		  name: pvc-$uid
		  annotations: {pv.kubernetes.io/provisioned-by: e2e.chat.dev/local}
		spec:
		  storageClassName: local
		  capacity: {storage: "$size"}
		  accessModes: [ReadWriteOnce]
		  persistentVolumeReclaimPolicy: Delete
		  claimRef: {namespace: "$namespace", name: "$claim", uid: "$uid"}
		  local: {path: /run/disk/pvc-$uid}
		  nodeAffinity:
		    required:
		      nodeSelectorTerms:
		        - matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [$node]}]
	EOF
}

expand() {
	local namespace=$1 claim=$2 uid=$3 size=$4
	k patch persistentvolume "pvc-$uid" --patch "{\"spec\": {\"capacity\": {\"storage\": \"$size\"}}}" &&
		k patch persistentvolumeclaim "$claim" --namespace "$namespace" --subresource status \
			--patch "{\"status\": {\"capacity\": {\"storage\": \"$size\"}}}"
}

# watch RESOURCE JSONPATH... prints these fields of each object, separated by commas, whenever it changes.
# The timeout starts a new list every minute, which retries whatever has failed.
watch() {
	local resource=$1 fields
	shift
	fields=$(printf '{%s},' "$@")
	while :; do
		k get "$resource" --all-namespaces --watch --request-timeout=1m --output "jsonpath=$fields{\"\\n\"}"
		sleep 1
	done
}

watch persistentvolumes .spec.storageClassName .metadata.name .status.phase .spec.persistentVolumeReclaimPolicy |
	while IFS=, read -r class volume phase policy _; do
		if [ "$class,$phase,$policy" = local,Released,Delete ]; then
			rm -rf "$RUN"/nodes/*/disk/"${volume:?}"
			k delete persistentvolume "$volume" --ignore-not-found --wait=false
		fi
	done &

watch persistentvolumeclaims .spec.storageClassName .metadata.namespace .metadata.name .metadata.uid .status.phase \
	'.metadata.annotations.volume\.kubernetes\.io/selected-node' .spec.resources.requests.storage .status.capacity.storage |
	while IFS=, read -r class namespace claim uid phase node requested capacity _; do
		[ "$class" = local ] || continue
		if [ "$phase" = Pending ] && [ -n "$node" ]; then
			provision "$namespace" "$claim" "$uid" "$node" "$requested"
		elif [ "$phase" = Bound ] && [ "$requested" != "$capacity" ]; then
			expand "$namespace" "$claim" "$uid" "$requested"
		fi
	done
