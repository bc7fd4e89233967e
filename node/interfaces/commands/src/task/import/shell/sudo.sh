# shellcheck shell=sh
# A run has one user, so this only drops sudo's options.
while [ "${1#-}" != "$1" ]; do
  case $1 in
    --) shift; break ;;
    -[CDghpRTUu]) shift ;;
  esac
  shift
done
[ $# = 0 ] || exec env "$@"
