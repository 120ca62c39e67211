# shellcheck shell=bash
# Shared by the scripts of this directory, which source it: the working directory, the search path, the selection and
# the optimization of the long tests, and timed steps.
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit
tools=$PWD/target/tools
PATH=$PATH:/usr/sbin:/sbin:$tools/bin:$tools/python/bin

# The test programs that need only Rust, but that `cargo test --workspace` leaves out for their length.
# shellcheck disable=SC2034 # The scripts use it.
long_tests=('--test=*_integration' --test=sim --test=interleavings)

# These and the deep searches need optimized core crates. All tests share that build; Cargo.toml says what it covers.
export CARGO_PROFILE_TEST_OPT_LEVEL=s

fail() {
  echo "$0: $1" >&2
  exit 2
}

# step NAME COMMAND...: runs a command, and records its time and its result. Later steps run even if it fails.
steps=()
failures=0
step() {
  local name=$1 began=$SECONDS status
  shift
  printf '\n== %s\n' "$name"
  # `errexit` has no effect inside a command whose result is tested, so the result is read afterwards.
  set +e
  (
    set -e
    "$@"
  )
  status=$?
  set -e
  record "$name" $((SECONDS - began)) "$status"
}

# record NAME SECONDS STATUS: adds a line to the summary.
record() {
  local result=ok
  [ "$3" = 0 ] || result=FAILED failures=$((failures + 1))
  steps+=("$(printf '%6d s  %-6s  %s' "$2" "$result" "$1")")
}

# Prints the steps, and exits with 1 if one has failed.
finish() {
  printf '%s\n' "" "${steps[@]}"
  printf '%6d s  in total\n' "$SECONDS"
  [ "$failures" = 0 ] || exit 1
}
