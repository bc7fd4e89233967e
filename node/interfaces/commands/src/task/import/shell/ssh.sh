# shellcheck shell=sh disable=SC2154
# Lets every launcher reach the other ranks. causeway-ssh must find the real ssh, not this one.
PATH=$(echo ":$PATH:" | sed "s|:$_job/bin:|:|g; s|^:||; s|:\$||")
command -v causeway-ssh >/dev/null || exec ssh "$@"
exec causeway-ssh "$@"
