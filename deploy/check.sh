#!/usr/bin/env bash
# Validates what kustomize makes of the base, every overlay and every component against Kubernetes' schemas, runs the image on a real
# kubelet, and tries the objects and the Helm chart on a real API server. Needs `kubectl` and `kubernetes-validate` on the
# PATH; `make test-all` installs both.
set -euo pipefail
cd "$(dirname "$0")"
cache=${TRICORD_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/tricord}
PATH="$cache/venv/bin:$PATH:$cache/kube/bin"
folder=$(mktemp -d)
trap 'rm -r "$folder"; wait' EXIT

# validate NAME KUSTOMIZATION
validate() {
  kubectl kustomize "$2" > "$folder/built"
  # It warns of kinds that are not Kubernetes' own.
  kubernetes-validate --strict --quiet --no-warn "$folder/built"
  if grep -qE '^kind: (Namespace|PersistentVolumeClaim)$' "$folder/built"; then
    echo "$1 includes a namespace or a volume claim, so kubectl delete -k would delete data" >&2
    exit 1
  fi
  echo "$1: $(grep -c '^kind:' "$folder/built") resources are valid"
}

export TRICORD_BINARY="${TRICORD_BINARY:-${CARGO_TARGET_DIR:-$cache/target}/debug/tricord}"

run_processes() {
  if ! [ -x "$TRICORD_BINARY" ]; then
    echo "SKIPPED: running the image, the packages and the dashboards, as there is no build at $TRICORD_BINARY (make binary)" >&2
    return
  fi
  export TRICORD=$TRICORD_BINARY
  trap wait EXIT
  tests/packages.sh &
  if [ -n "${SAMPLE:-}" ]; then tests/kubernetes.sh base; else tests/kubernetes.sh base single zones; fi
  promtool test rules monitoring/alerts_test.yaml
  "$TRICORD" rules test monitoring/patrol_test.yaml
  wait $!
  # This check runs alone, because it expects a cluster that is healthy throughout.
  tests/monitoring.py
}

# These checks mostly wait for timers, so they run beside the others.
run_processes &
process_checks=$!

kubernetes/components/prometheus-rule/make.sh "$folder/rule.yaml"
cmp "$folder/rule.yaml" kubernetes/components/prometheus-rule/rule.yaml ||
  { echo "write it anew: deploy/kubernetes/components/prometheus-rule/make.sh" >&2; exit 1; }
for dashboard in monitoring/dashboards/*.json; do
  grep -qF "[$(basename "$dashboard")]" monitoring/dashboards/kustomization.yaml ||
    { echo "$dashboard is missing in the kustomization.yaml beside it" >&2; exit 1; }
done

for kustomization in kubernetes/base kubernetes/overlays/*; do
  validate "$kustomization" "$kustomization"
done
here=$(realpath --relative-to "$(realpath "$folder")" kubernetes)
for component in kubernetes/components/*; do
  list=$here/components/${component##*/}
  [ "${component##*/}" != prometheus-operator ] || list="$here/components/scraping, $list"
  echo "{resources: [$here/base], components: [$list]}" > "$folder/kustomization.yaml"
  validate "$component" "$folder"
done
echo "{resources: [$here/overlays/single], components: [$here/components/scraping]}" > "$folder/kustomization.yaml"
validate "kubernetes/overlays/single with scraping" "$folder"
grep -q TRICORD_SCRAPE_CONFIG "$folder/built" || { echo "the scraping component does not patch overlays/single" >&2; exit 1; }

for program in helm etcd kube-apiserver openssl; do
  if ! command -v "$program" > /dev/null; then
    echo "SKIPPED: the Helm chart and applying to a real API server, as $program is missing (scripts/install-deps.sh kube)" >&2
    wait "$process_checks"
    exit
  fi
done
helm lint --quiet helm/tricord
tests/chart.py
tests/apply.py
wait "$process_checks"
