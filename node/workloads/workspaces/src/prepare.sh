# shellcheck shell=sh
# Shows a workspace's inputs in its home, where its sessions begin. $1 identifies the uploaded workdir, and the other
# arguments are the paths of the inputs and volumes.
workdir=$1
shift

# Copies the run's directory below $1, without what is linked. No file of the home is replaced.
copy() (
  folder=$1
  shift
  for path in "$folder"* "$folder".[!.]* "$folder"..?*; do
    [ -e "$path" ] || [ -L "$path" ] || continue
    case $path in home | .causeway | .causeway-*) continue ;; esac
    for link; do
      case $link in
        "$path") continue 2 ;;
        "$path"/*) mkdir -p "$HOME/$path" && copy "$path/" "$@"; continue 2 ;;
      esac
    done
    cp -Rpn "./$path" "$HOME/$folder"
  done
)

# Once for each upload, so that a deleted file stays deleted.
if [ -n "$workdir" ] && [ "$workdir" != "$(cat "$HOME/.causeway-workdir" 2>/dev/null)" ]; then
  copy "" "$@"
  echo "$workdir" > "$HOME/.causeway-workdir"
fi

for link; do
  if [ -e "$HOME/$link" ] && [ ! -L "$HOME/$link" ]; then
    echo "causeway: the home has its own $link, so the input is only at $PWD/$link" >&2
  else
    mkdir -p "$(dirname "$HOME/$link")" && ln -sfn "$PWD/$link" "$HOME/$link"
  fi
done
true > "$WORKSPACE_READY_FILE"
