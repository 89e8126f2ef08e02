# Shared by the scripts; source it from the repository root.

target=${CARGO_TARGET_DIR:-target}
mkdir -p "$target"
target=$(cd "$target" && pwd)

# `scripts/install tools` puts a compiler for WebAssembly there if rustup cannot add the target.
tool_cache=${XDG_CACHE_HOME:-$HOME/.cache}/pennon-ci
[ ! -x "$tool_cache/wasm/bin/rustc" ] || export WASM_RUSTC=${WASM_RUSTC:-$tool_cache/wasm/bin/rustc}

step() { printf '\n== %s (at %d s)\n' "$*" $SECONDS; }

# Runs a command that uses the debug build. In scripts/check, Clippy compiles the workspace's crates, so that the lints
# need no build of their own, and a warning is an error. Elsewhere the command shares the build of a plain `cargo test`.
with_lints() (
    [ -z "${CHECK_RUN:-}" ] || export RUSTC_WORKSPACE_WRAPPER=clippy-driver CLIPPY_ARGS=-Dwarnings
    "$@"
)

# Runs the tests that `cargo test` ignores, in the packages that the arguments select. The skipped ones need an
# optimized build, and are steps of `scripts/check --full`.
slow_tests() {
    with_lints cargo test --locked --no-fail-fast --tests "$@" -- --ignored \
        --skip={late_outcomes_and_early_warnings,every_scenario_keeps,ordinary_rollouts_keep,trouble_that_is_not_the_variants} \
        --skip={no_sequence_of_five_core_commands,none_of_many_random_walks,reviews_of_many_edits} \
        --skip={many_sequences_beside_rollouts,the_accuracy_of_many_sentences} \
        --skip={rarely_get_a_headline,the_predicted_size_is_within}
}

# Builds the node and the named tools into $built, and exports PENNON_BIN. PENNON_PROFILE selects
# an optimized profile. Naming a test gives the features of `cargo test --workspace`, so its build is reused.
build() {
    local cargo=(cargo build --quiet --locked --workspace --bin pennon "${@/#/--bin=}")
    built=$target/${PENNON_PROFILE:-debug}
    if [ -n "${PENNON_PROFILE:-}" ]; then
        "${cargo[@]}" --profile "$PENNON_PROFILE"
    else
        with_lints "${cargo[@]}" --test cli_binary
    fi
    export PENNON_BIN=$built/pennon
}

# Checks of other features have their own target directory, so that they never hold the lock that builds and tests wait for.
use_lint_target() { export CARGO_TARGET_DIR=$target/lint; }

# Enters the environment that scripts/install creates for the suites. No cache is written to the checkout.
use_suites() {
    export SUITE_WORK=$target/suites PYTHONPATH=$PWD/jepsen-like-tests/suites PIP_DISABLE_PIP_VERSION_CHECK=1
    export PYTHONPYCACHEPREFIX=$SUITE_WORK/cache/python MYPY_CACHE_DIR=$SUITE_WORK/cache/mypy RUFF_NO_CACHE=true
    export PATH=$SUITE_WORK/venv/bin:$SUITE_WORK/node_modules/.bin:$PATH:/usr/sbin
}

# Finds the mdBook of `scripts/install mdbook`.
use_mdbook() { PATH=$tool_cache/mdbook/bin:$PATH; }

# Installs the package of each missing command. Each argument is COMMAND:PACKAGE.
install_debian() {
    local tool missing=()
    for tool in "$@"; do command -v "${tool%:*}" >/dev/null || missing+=("${tool#*:}"); done
    ((${#missing[@]})) || return 0
    apt-get update -qq
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${missing[@]}" >/dev/null
}

# Exits with the usage of the script $1, unless it has a function part_NAME for each other argument.
require_parts() {
    local script=$1
    shift
    (($#)) && declare -F "${@/#/part_}" >/dev/null && return
    sed -n '/^# Usage/,/^set/s/^# //p' "$script" >&2
    exit 2
}

# Skips a step of scripts/check unless this user can create namespaces.
need_namespaces() {
    unshare --net --mount true || { echo "skipped: this user cannot create namespaces" && exit 77; }
}

# Copies the working tree to $1. Its crates get the version $2, so that they can share the target
# directory's dependencies without replacing its artifacts.
copy_tree() {
    rm -rf "$1"
    mkdir -p "$1"
    git ls-files -z --cached --others --exclude-standard | tar -c --null -T - | tar -xm -C "$1"
    sed -E "/^(version|pennon-[a-z-]+) = /s/version = \"[^\"]*\"/version = \"$2\"/" Cargo.toml >"$1/Cargo.toml"
}

maven() { MAVEN_OPTS="-XX:TieredStopAtLevel=1 -XX:+UseSerialGC ${MAVEN_OPTS:-}" mvn --quiet --batch-mode "$@"; }

# Copies the Go client to $1 as a release has it: without its tests, which need the checkout.
stage_go() {
    rm -rf "$1"
    mkdir -p "$1"
    tar -c -C client/go --exclude '*_test.go' --exclude testdata --exclude kit . | tar -x -C "$1"
    cp LICENSE-* "$1"
}

# Copies the deployment files to $1 as a release has them: their image copies the binary beside $1, and compiles nothing.
stage_deploy() {
    mkdir -p "$1"
    cp -R node/deploy/{systemd,monitoring,Dockerfile,Dockerfile.dockerignore} "$1"
    printf '\nFROM release\n' >>"$1/Dockerfile"
    sed 's|context: \.\./|context: |; s|node/deploy/|deploy/|' node/deploy/compose.yaml >"$1/compose.yaml"
}

# Retries a command for up to 30 seconds.
eventually() {
    local end=$((SECONDS + 30))
    until "$@" >/dev/null 2>&1; do
        ((SECONDS < end)) || { echo "timed out: $*" >&2 && return 1; }
        sleep 0.2
    done
}
