#!/bin/sh
# OpenSSH's ssh. It reaches the ranks of this task as rank0, rank1 and so on, or by their addresses, and other hosts as usual.
config=$(dirname "$0")/ssh_config

# Finds the destination, and the places of the port option. A script whose port is empty leaves a bare -p.
host='' option='' port_at='' at=0
for word; do
  at=$((at + 1))
  if [ "$option" = -p ]; then
    case $word in
      *[!0-9]*) ;;
      *) option='' port_at="$port_at $at"; continue ;;
    esac
  elif [ -n "$option" ]; then
    option=''
    continue
  fi
  option=''
  case $word in
    -p) option=$word port_at="$port_at $at" ;;
    -p*) port_at="$port_at $at" ;;
    -[BbcDEeFIiJLlmOoQRSWw]) option=$word ;;
    -*) ;;
    *) host=${word#*@}; break ;;
  esac
done

case $host in
  rank[0-9]*) ;;
  *) case ",$CAUSEWAY_RANK_ADDRESSES," in *",$host,"*) ;; *) exec ssh "$@" ;; esac ;;
esac

# Each rank has a port of its own, whichever the caller expects.
at=0
for word; do
  at=$((at + 1))
  shift
  case "$port_at " in
    *" $at "*) ;;
    *) set -- "$@" "$word" ;;
  esac
done
exec ssh -F "$config" "$@"
