#!/bin/sh
# Generates a Go and a Python client from the OpenAPI document of a local node, and calls the node with each.
# It needs Java, Maven, Go, Python and curl, and works under .cache. CHATD names the server's binary.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
chatd=$(realpath "${CHATD:-$here/../../target/debug/chatd}")
version=7.27.0

mkdir -p "$here/../../.cache/openapi"
cd "$here/../../.cache/openapi"
rm -rf data go python
jar=openapi-generator-cli-$version.jar
[ -f $jar ] || mvn --quiet dependency:copy -Dartifact=org.openapitools:openapi-generator-cli:$version -DoutputDirectory=.

port=$(python3 -c 'import socket; print(socket.create_server(("127.0.0.1", 0)).getsockname()[1])')
api=http://127.0.0.1:$port
"$chatd" --dev --data data --listen 127.0.0.1:0 --admin-listen 127.0.0.1:0 --set "api.listen=127.0.0.1:$port" \
    --set cluster.shards=4 --set log.file_bytes=4194304 --set log.ballast_bytes=0 >chatd.log 2>&1 &
node=$!
trap 'kill $node; wait $node' EXIT
trap 'exit 1' INT TERM
curl --silent --fail --retry 30 --retry-delay 1 --retry-all-errors --output /dev/null \
    --header 'Authorization: Bearer chatd_dev' "$api/server/v1/apps/default/webhooks" || { cat chatd.log; exit 1; }

generate() {
    java -jar $jar generate --package-name chatd -i "$api/server/v1/openapi.json" "$@" >generator.log 2>&1 ||
        { cat generator.log; exit 1; }
}

generate -g go -o go/chatd -p withGoMod=false,disallowAdditionalPropertiesIfNotPresent=false,enumUnknownDefaultCase=true,enumClassPrefix=true
cp "$here/main.go" go
(cd go && go mod init example && go run . "$api")

generate -g python -o python
[ -x venv/bin/pip ] || python3 -m venv venv
venv/bin/pip install --quiet --disable-pip-version-check -r python/requirements.txt
PYTHONPATH=python venv/bin/python "$here/call_api.py" "$api"
