#!/usr/bin/env bash
# Checks the Kotlin sources with ktlint. It needs JDK 25 and Maven 3.10.
set -euo pipefail
export MAVEN_OPTS="${MAVEN_OPTS:-} -XX:TieredStopAtLevel=1 -XX:+UseSerialGC --add-opens=java.base/java.lang=ALL-UNNAMED"
mvn --batch-mode --quiet --file "$(dirname "$0")/pom.xml" ktlint:check
