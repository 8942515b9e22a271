#!/bin/sh
# Checks the typed Python files with ruff and mypy, which it installs under .cache.
set -eu
cd "$(dirname "$0")"
venv=$PWD/../../.cache/python-lint

[ -x "$venv/bin/pip" ] || python3 -m venv "$venv"
"$venv/bin/pip" install --quiet --disable-pip-version-check --only-binary :all: \
    -r requirements.txt mypy==2.5.0 ruff==0.17.9

set -- . ../openapi/call_api.py
"$venv/bin/ruff" check --no-cache --config pyproject.toml "$@"
"$venv/bin/ruff" format --no-cache --config pyproject.toml --check . ../openapi
"$venv/bin/mypy" --cache-dir "$venv/mypy-cache" "$@"
