#!/bin/sh
# Installs what is missing on Debian and Ubuntu: `build` (a C++ compiler, libclang, OpenSSL, Node.js, …), `test` (prometheus, faketime, a
# Python environment with the SDKs that tests drive), `nextest` (cargo-nextest), `lint` (cargo-deny), `actionlint`, `package` (debhelper),
# `bench` (ClickHouse, a peer in the benchmarks), `kube` (Kubernetes' API server and Helm), `s3` (a server for object storage), `ui` (the
# web UI's development tools), `browser` (Chromium and nginx), `profilers` (Go for its pprof, and the Node.js test clients), `ruff`
# (the Python linter), `pipelines` (Kafka, the OpenTelemetry Collector and Java agent, and pyroscope-go) and `containers` (containerd,
# Buildah, CoreDNS and kubectl). Some come from conda-forge, if micromamba is installed. Nothing is changed if everything is present.
set -eu

cd "$(dirname "$0")/.."
. scripts/environment.sh

need_rust() {
    command -v cargo >/dev/null 2>&1 || fail "cargo is missing. Install Rust 1.95 or newer first:
    curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh
then open a new shell (or: . \"\$HOME/.cargo/env\") and run make again."
    minor=$(cargo --version | sed -E 's/^cargo 1\.([0-9]+).*/\1/')
    [ "$minor" -ge 95 ] 2>/dev/null || fail "$(cargo --version) is too old: Rust 1.95 or newer is needed (rustup update stable)."
}

# Succeeds if at least one of the paths exists.
any_exists() {
    for path in "$@"; do [ ! -e "$path" ] || return 0; done
    return 1
}

have_libclang() {
    [ -n "${LIBCLANG_PATH:-}" ] && return 0
    any_exists /usr/lib/llvm-*/lib/libclang.so* /usr/lib/*/libclang-[0-9]*.so* /usr/lib*/libclang.so*
}

# bindgen needs clang's own headers (stddef.h and the like) besides the library.
have_clang_headers() {
    any_exists /usr/lib/llvm-*/lib/clang/*/include /usr/lib*/clang/*/include || [ -n "${BINDGEN_EXTRA_CLANG_ARGS:-}" ]
}

missing=""
want() { case "$missing " in *" $1 "*) ;; *) missing="$missing $1" ;; esac; }

build_packages() {
    need_rust
    command -v c++ >/dev/null 2>&1 || want g++
    command -v make >/dev/null 2>&1 || want make
    # On macOS, libclang comes with the compiler.
    [ "$(uname -s)" = Darwin ] || { have_libclang && have_clang_headers; } || want libclang-dev
    # The Kafka client links OpenSSL. On macOS, its build finds Homebrew's OpenSSL without pkg-config.
    if [ "$(uname -s)" != Darwin ] && [ -z "${OPENSSL_DIR:-}" ]; then
        command -v pkg-config >/dev/null 2>&1 || want pkg-config
        [ -r /usr/include/openssl/ssl.h ] || pkg-config --exists openssl 2>/dev/null || want libssl-dev
    fi
    ! command -v apt-get >/dev/null 2>&1 || [ -r /etc/ssl/certs/ca-certificates.crt ] || want ca-certificates
    ! build_needs_node || node_packages
}

build_needs_node() { [ -z "${TRICORD_UI_DIST:-}" ] && [ "${TRICORD_UI_REQUIRED:-1}" = 1 ]; }

# Debian's npm conflicts with NodeSource's nodejs, which includes npm, so each is installed only if it is missing.
node_packages() {
    command -v node >/dev/null 2>&1 || want nodejs
    command -v npm >/dev/null 2>&1 || want npm
}

browser_packages() {
    command -v chromium >/dev/null 2>&1 || want chromium
    command -v nginx >/dev/null 2>&1 || want nginx-light
}

python_packages() {
    command -v python3 >/dev/null 2>&1 || want python3
    python3 -c 'import venv, ensurepip' >/dev/null 2>&1 || want python3-venv
}

test_packages() {
    command -v prometheus >/dev/null 2>&1 || want prometheus
    command -v prometheus-node-exporter >/dev/null 2>&1 || want prometheus-node-exporter
    command -v promtool >/dev/null 2>&1 || want prometheus
    command -v prometheus-alertmanager >/dev/null 2>&1 || want prometheus-alertmanager
    ls /usr/lib/*/faketime/libfaketimeMT.so.1 >/dev/null 2>&1 || want faketime
    command -v haproxy >/dev/null 2>&1 || want haproxy
    command -v vmctl >/dev/null 2>&1 || want victoria-metrics
    command -v curl >/dev/null 2>&1 || want curl
    command -v jq >/dev/null 2>&1 || want jq
    command -v ps >/dev/null 2>&1 || want procps
    command -v ip >/dev/null 2>&1 || want iproute2
    command -v psql >/dev/null 2>&1 || want postgresql-client
    command -v pg_ctl >/dev/null 2>&1 || any_exists /usr/lib/postgresql/*/bin/pg_ctl || want postgresql
    command -v javac >/dev/null 2>&1 || want default-jdk-headless
    [ -r /usr/share/java/postgresql.jar ] || want libpostgresql-jdbc-java
    any_exists /usr/lib/*/odbc/psqlodbcw.so || want odbc-postgresql
    any_exists /usr/lib/*/libodbc.so.2 || want unixodbc
    python_packages
    package_packages
    command -v mmdebstrap >/dev/null 2>&1 || want mmdebstrap
    command -v lintian >/dev/null 2>&1 || want lintian
}

# Go includes a prebuilt pprof up to version 1.24. Later versions compile it on first use and keep it in Go's build cache.
profiler_packages() {
    command -v go >/dev/null 2>&1 || want golang-go
    node_packages
}

pipeline_packages() {
    command -v javac >/dev/null 2>&1 || want default-jdk-headless
    command -v mvn >/dev/null 2>&1 || want maven
}

container_packages() {
    command -v buildah >/dev/null 2>&1 || want buildah
    command -v containerd >/dev/null 2>&1 || want containerd
    command -v runc >/dev/null 2>&1 || want runc
    command -v iptables >/dev/null 2>&1 || want iptables
    [ -x /usr/lib/cni/bridge ] || want containernetworking-plugins
}

package_packages() {
    command -v dh >/dev/null 2>&1 || want debhelper
    command -v python3 >/dev/null 2>&1 || want python3
}

# From conda-forge, as no cargo has it without minutes of compiling. Who lacks it is told by scripts/deny.sh.
lint_tools() {
    command -v cargo-deny >/dev/null 2>&1 || conda_environment lint cargo-deny cargo-deny=0.19
}

install_packages() {
    [ -z "$missing" ] && return 0
    command -v apt-get >/dev/null 2>&1 || fail "missing:$missing. Install them with this system's package manager (names are Debian's)."
    root=""
    if [ "$(id -u)" -ne 0 ]; then
        command -v sudo >/dev/null 2>&1 || fail "missing:$missing. Run as root: apt-get install --yes --no-install-recommends$missing"
        root="sudo"
    fi
    say "installing$missing"
    $root apt-get update -qq
    # Debian starts a server when it installs one; tests start their own.
    # shellcheck disable=SC2086
    $root env DEBIAN_FRONTEND=noninteractive RUNLEVEL=1 apt-get install --yes -qq --no-install-recommends $missing >&2
    for package in $missing; do
        case "$package" in containerd | haproxy | nginx-light | victoria-metrics | postgresql | prometheus*) disable_service "${package%-light}" ;; esac
    done
}

# disable_service NAME: stops and disables a package's service, which systemd starts regardless of RUNLEVEL. Tests start their own.
disable_service() {
    [ ! -d /run/systemd/system ] || $root systemctl stop "$1"
    if [ -e "/etc/init.d/$1" ]; then
        $root update-rc.d "$1" disable >&2
    else
        $root rm -f "/etc/systemd/system/multi-user.target.wants/$1.service"
    fi
}

# python_environment NAME FILE: installs a requirements file into a virtual environment in the cache, if the file has changed.
python_environment() {
    venv="$TRICORD_CACHE/$1"
    wanted="$2"
    if [ -x "$venv/bin/python" ] && cmp -s "$wanted" "$venv/installed.txt"; then
        return 0
    fi
    say "installing $wanted in $venv"
    mkdir -p "$TRICORD_CACHE"
    [ -x "$venv/bin/python" ] || python3 -m venv "$venv"
    "$venv/bin/pip" install --quiet --disable-pip-version-check --requirement "$wanted"
    cp "$wanted" "$venv/installed.txt"
}

# Programs that Debian lacks, in a folder of the cache: its name, one of the programs, then packages of conda-forge.
conda_environment() {
    dir="$TRICORD_CACHE/$1"
    program="$2"
    shift 2
    [ -x "$dir/bin/$program" ] && return 0
    if [ -z "$CONDA" ]; then
        say "there is no micromamba to install $program: what needs it is skipped"
        return 0
    fi
    say "installing $* in $dir"
    conda_create "$dir" "$@" || say "$program cannot be installed: what needs it is skipped"
}

# Installs the test runner from conda-forge if possible, because compiling it takes minutes.
nextest() {
    command -v cargo-nextest >/dev/null 2>&1 && return 0
    [ -z "$CONDA" ] || conda_environment nextest cargo-nextest cargo-nextest
    [ -x "$TRICORD_CACHE/nextest/bin/cargo-nextest" ] && return 0
    say "compiling the test runner, cargo-nextest, into $TRICORD_CACHE/nextest"
    # The runner mostly waits, so it needs no optimization. Its build directory is temporary.
    env -u CARGO_TARGET_DIR CARGO_PROFILE_DEV_DEBUG=false \
        cargo install --quiet --locked --debug --no-default-features --root "$TRICORD_CACHE/nextest" cargo-nextest@0.9.132
}

has_node() { [ "$(node --version 2>/dev/null | sed -E 's/^v([0-9]+).*/\1/')" -ge "$1" ] 2>/dev/null; }

# need_node VERSION MESSAGE: installs Node.js from conda-forge if the system's version is older, or fails with the message.
need_node() {
    has_node "$1" && return 0
    [ -z "$CONDA" ] || conda_environment node node nodejs=22
    # The shell may have cached the location of the older version.
    hash -r
    has_node "$1" || fail "Node.js $(node --version) is too old: $2. Install Node.js $1 or newer, or install micromamba, which \
this script uses to download Node.js into $TRICORD_CACHE."
}

# Installs the web UI's packages, including the development tools, if the lockfile has changed.
ui_tools() {
    need_node 18 "the web UI's tests need version 18"
    web=ui/web
    cmp -s "$web/package-lock.json" "$web/node_modules/.installed-lockfile" && return 0
    say "installing the web UI's development tools in $web/node_modules"
    (cd "$web" && npm ci --include=dev --ignore-scripts --loglevel=error >&2)
    cp "$web/package-lock.json" "$web/node_modules/.installed-lockfile"
}

# Installs the Node.js packages of integration/clients in the cache, if the lockfile has changed.
node_clients() {
    need_node 20 "Pyroscope's SDK needs version 20"
    dir="$TRICORD_CACHE/node-clients"
    cmp -s integration/clients/package-lock.json "$dir/node_modules/.installed-lockfile" && return 0
    say "installing the Node.js test clients in $dir"
    mkdir -p "$dir"
    cp integration/clients/package.json integration/clients/package-lock.json "$dir"
    (cd "$dir" && npm ci --ignore-scripts --no-audit --no-fund >&2)
    cp integration/clients/package-lock.json "$dir/node_modules/.installed-lockfile"
}

# install_if_changed FUNCTION FILE...: runs a function that installs into `$pipelines`, unless it has succeeded with the same files.
install_if_changed() {
    installer="$1"
    shift
    checksum=$(cat "$@" | cksum)
    [ "$(cat "$pipelines/.$installer" 2>/dev/null)" != "$checksum" ] || return 0
    rm -f "$pipelines/.$installer"
    "$installer"
    echo "$checksum" >"$pipelines/.$installer"
}

copy_jars() {
    mvn --batch-mode --quiet --file integration/clients/pom.xml -Dmdep.stripVersion=true \
        org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies "$@" >&2
}

java_programs() {
    say "installing Kafka and the OpenTelemetry Java agent in $pipelines"
    rm -rf "$pipelines/kafka" "$pipelines/order-service" "$pipelines/opentelemetry-javaagent.jar"
    copy_jars -DexcludeGroupIds=io.opentelemetry -DoutputDirectory="$pipelines/kafka"
    copy_jars -DincludeGroupIds=io.opentelemetry -DoutputDirectory="$pipelines/order-service"
    mv "$pipelines/order-service/opentelemetry-javaagent.jar" "$pipelines"
    javac -Xlint -Werror -cp "$pipelines/order-service/*" -d "$pipelines/order-service" integration/clients/OrderService.java
}

has_go() { [ "$(go env GOVERSION 2>/dev/null | sed -E 's/^go1\.([0-9]+).*/\1/')" -ge "$1" ] 2>/dev/null; }

# Optimization is off, because it takes longer than the tests run.
go_programs() {
    PATH="$TRICORD_CACHE/go/bin:$PATH"
    has_go 26 || conda_environment go go go-nocgo=1.26
    hash -r
    has_go 26 || fail "the Collector needs Go 1.26 or newer. Install it, or install micromamba, which this script uses to download Go."

    say "compiling the OpenTelemetry Collector and the pyroscope-go client into $pipelines, which takes several minutes"
    for program in collector:otelcol pyroscope_go:pyroscope-go; do
        CGO_ENABLED=0 go build -C "integration/clients/${program%:*}" -gcflags='all=-N -l -dwarf=false' -ldflags='-s -w' \
            -buildvcs=false -o "$pipelines/${program#*:}" .
    done
}

pipeline_programs() {
    mkdir -p "$TRICORD_CACHE/pipelines"
    pipelines=$(cd "$TRICORD_CACHE/pipelines" && pwd)
    install_if_changed java_programs integration/clients/pom.xml integration/clients/OrderService.java
    install_if_changed go_programs integration/clients/collector/* integration/clients/pyroscope_go/*
}

for part in "$@"; do
    case "$part" in
        build) build_packages ;;
        test) test_packages ;;
        package) package_packages ;;
        ui) node_packages ;;
        ruff | bench) python_packages ;;
        browser) browser_packages ;;
        profilers) profiler_packages ;;
        pipelines) pipeline_packages ;;
        containers) container_packages ;;
        kube | s3 | nextest) ;;
        lint) lint_tools ;;
        actionlint) command -v actionlint >/dev/null 2>&1 || conda_environment actionlint actionlint actionlint ;;
        *) fail "unknown part $part" ;;
    esac
done
case " $* " in *" build "*) scripts/build-plan.sh "$missing" ;; esac
install_packages
if build_needs_node; then
    case " $* " in *" build "*) need_node 18 "the web UI needs version 18 (TRICORD_UI_REQUIRED=0 builds without the UI)" ;; esac
fi
case " $* " in *" browser "*) need_node 20 "the browser tests need version 20" ;; esac
case " $* " in *" ui "*) ui_tools ;; esac
case " $* " in *" test "*) python_environment venv scripts/test-requirements.txt ;; esac
case " $* " in *" test "*) python_environment legacy-venv scripts/legacy-test-requirements.txt ;; esac
case " $* " in *" profilers "*) node_clients ;; esac
case " $* " in *" pipelines "*) pipeline_programs ;; esac
case " $* " in *" bench "*) python_environment bench-venv bench/sql/requirements.txt ;; esac
case " $* " in *" ruff "*) python_environment ruff scripts/lint-requirements.txt ;; esac
case " $* " in *" nextest "*) nextest ;; esac
# The version is pinned, because the kubelet must work with Debian's containerd 1.6.
case " $* " in *" kube "*) conda_environment kube kube-apiserver kubernetes-server=1.34 etcd kubernetes-helm ;; esac
# Debian builds Prometheus without Kubernetes discovery.
case " $* " in *" kube "*) conda_environment kube-prometheus prometheus prometheus=2.34 ;; esac
case " $* " in *" containers "*) conda_environment containers coredns coredns kubernetes-client=1.34 ;; esac
case " $* " in *" s3 "*) conda_environment s3 minio minio-server ;; esac
