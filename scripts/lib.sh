# Shared by the scripts; source it from the repository root.

target=${CARGO_TARGET_DIR:-target}
mkdir -p "$target"
target=$(cd "$target" && pwd)

step() { printf '\n== %s (at %d s)\n' "$*" $SECONDS; }

# Builds the node and the named tools into $built, and exports PENNON_BIN. PENNON_PROFILE selects
# another profile. Naming a test gives the features of `cargo test --workspace`, so its build is reused.
build() {
    local profile=${PENNON_PROFILE:-test} selection=(--workspace --bin pennon "${@/#/--bin=}")
    built=$target/$profile
    if [ "$profile" = test ]; then
        built=$target/debug
        selection+=(--test cli_binary)
    fi
    cargo build --quiet --locked --profile "$profile" "${selection[@]}"
    export PENNON_BIN=$built/pennon
}

# Copies the working tree to $1. Its crates get the version $2, so that they can share the target
# directory's dependencies without replacing its artifacts.
copy_tree() {
    rm -rf "$1"
    mkdir -p "$1"
    git ls-files -z --cached --others --exclude-standard | tar -c --null -T - | tar -xm -C "$1"
    sed "s/^version = .*/version = \"$2\"/" Cargo.toml >"$1/Cargo.toml"
}

maven() { MAVEN_OPTS="-XX:TieredStopAtLevel=1 -XX:+UseSerialGC ${MAVEN_OPTS:-}" mvn --quiet --batch-mode "$@"; }

# Copies the Go client to $1 as a release has it: without its tests, which need the checkout.
stage_go() {
    rm -rf "$1"
    mkdir -p "$1"
    tar -c -C client/go --exclude '*_test.go' --exclude testdata --exclude kit . | tar -x -C "$1"
    cp LICENSE-* "$1"
}

# Retries a command for up to 30 seconds.
eventually() {
    local end=$((SECONDS + 30))
    until "$@" >/dev/null 2>&1; do
        ((SECONDS < end)) || { echo "timed out: $*" >&2 && return 1; }
        sleep 0.2
    done
}
