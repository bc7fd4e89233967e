# shellcheck shell=sh disable=SC1090,SC1091,SC3044
# Reads the start-up files of a login shell. /etc/profile replaces PATH, so the run's is put in front again.
causeway_path=$PATH
# Unlike `test -r`, opening the file notices that Landlock denies it.
if (: </etc/profile) 2>/dev/null; then . /etc/profile; fi
[ "$PATH" = "$causeway_path" ] || PATH=$causeway_path:$PATH

# A workspace's own files come later, and may activate another environment.
causeway_script=${CAUSEWAY_ENVIRONMENT-}/bin/causeway-activate.sh
if [ -r "$causeway_script" ]; then . "$causeway_script"; fi

causeway_profile=/dev/null
for causeway_name in .profile ${BASH_VERSION:+.bash_login .bash_profile}; do
  if [ -r "$HOME/$causeway_name" ]; then causeway_profile=$HOME/$causeway_name; fi
done
. "$causeway_profile"

# A new home has no profile that reads ~/.bashrc, where conda and others put their lines.
if [ -n "${BASH_VERSION-}" ] && [ -r "$HOME/.bashrc" ] && ! grep -qs bashrc "$causeway_profile"; then . "$HOME/.bashrc"; fi
unset causeway_script causeway_path causeway_profile causeway_name
