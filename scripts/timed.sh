#!/usr/bin/env bash
# Usage: timed.sh STAGE COMMAND...   Runs the command, and prints how long it took in a line that `.ci/run` collects.
stage=$1
shift
"$@"
code=$?
echo "time: $SECONDS s for $stage, exit code $code"
exit "$code"
