# shellcheck shell=sh disable=SC1090,SC1091
# The /etc/profile of runs.
case ${BASH_VERSION:+$-} in
*i*)
  PS1='\u@\h:\w\$ '
  if [ -r /usr/share/bash-completion/bash_completion ]; then . /usr/share/bash-completion/bash_completion; fi
  ;;
esac

for causeway_script in /etc/profile.d/*.sh; do
  if [ -r "$causeway_script" ]; then . "$causeway_script"; fi
done
unset causeway_script

# bash gets the activation from its variables.
if [ -z "${BASH_VERSION-}" ] && [ -r "${CAUSEWAY_ENVIRONMENT-}/bin/causeway-activate.sh" ]; then
  . "$CAUSEWAY_ENVIRONMENT/bin/causeway-activate.sh"
fi
