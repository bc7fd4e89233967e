# shellcheck shell=sh
# A run cannot mount. The folder that would have become a RAM disk stays an ordinary one.
case " $* " in
  *" tmpfs "*) echo "skipped: mount $*" >&2 ;;
  "  ") cat /proc/mounts ;;
  *) echo 'mount: a run cannot mount file systems' >&2; exit 32 ;;
esac
