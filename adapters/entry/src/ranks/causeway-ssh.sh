#!/bin/sh
# OpenSSH's ssh, for the hosts rank0, rank1 and so on of this task.
exec ssh -F "$(dirname "$0")/ssh_config" "$@"
