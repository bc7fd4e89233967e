#!/bin/sh
# The compiler wrapper of scripts/fuzz.sh: adds libFuzzer's coverage counters to the workspace's crates. Only the crates in
# which the targets spend their time are optimised, to keep the build short.
case ${CARGO_CRATE_NAME:-} in
'' | build_script_*) exec "$@" ;;
# These are large, and no target calls them.
consensus_raft | node_registry | node_artifacts | node_runs | adapter_host | adapter_runner | adapter_protocol)
  exec "$@" -Copt-level=0 -Cdebug-assertions=off
  ;;
cpi | consensus_core | consensus_billing | node_import | adapter_files | fuzz) level=1 ;;
*) level=0 ;;
esac
exec "$@" -Copt-level="$level" -Cdebug-assertions=off -Coverflow-checks=on -Ccodegen-units=16 -Clto=off -Cpasses=sancov-module \
  -Cllvm-args=-sanitizer-coverage-level=4 -Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
  -Cllvm-args=-sanitizer-coverage-pc-table -Cllvm-args=-sanitizer-coverage-trace-compares
