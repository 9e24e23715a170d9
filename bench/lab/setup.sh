#!/bin/sh
# Downloads the fault lab's libraries and builds its services in the cache directory.
set -eu

cd "$(dirname "$0")"
cache="${TRICORD_CACHE:-$HOME/.cache/tricord}/lab"
mkdir -p "$cache"

for program in go mvn javac psql redis-server prometheus-postgres-exporter prometheus-redis-exporter \
    /usr/sbin/haproxy /usr/lib/rabbitmq/bin/rabbitmq-server; do
    if ! command -v "$program" >/dev/null; then
        echo "$program is not installed; see bench/lab/README.md" >&2
        exit 1
    fi
done

[ -d "$cache/venv" ] || python3 -m venv "$cache/venv"
"$cache/venv/bin/pip" install --quiet --no-deps --requirement requirements.txt

mvn --quiet --batch-mode --file services/trips/pom.xml org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy-dependencies \
    -Dmaven.repo.local="$cache/maven" -DoutputDirectory="$cache/jars" -Dmdep.stripVersion -Dmdep.overWriteReleases
mv "$cache/jars/opentelemetry-javaagent.jar" "$cache"
javac -Xlint:all -Werror -cp "$cache/jars/*" -d "$cache/classes" services/trips/Trips.java

go build -C services/gateway -o "$cache/gateway" .
