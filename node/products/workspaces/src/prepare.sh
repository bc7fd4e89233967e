# shellcheck shell=sh
# Shows a workspace's inputs in its home, where its sessions begin. $1 identifies the uploaded workdir, and the other
# arguments are the paths of the inputs and volumes.
workdir=$1
shift

# The checksums of the latest upload, by which the next one tells untouched files from edited ones.
sums=$HOME/.causeway-workdir-sums
# The files that this start did not replace. The client shows them.
kept=$HOME/.causeway-workdir-kept

# Runs `$1 PATH FOLDER` for each entry of the run's directory below $2, without what is linked.
each_sent() (
  action=$1
  folder=$2
  shift 2
  for path in "$folder"* "$folder".[!.]* "$folder"..?*; do
    [ -e "$path" ] || [ -L "$path" ] || continue
    case $path in home | .causeway | .causeway-*) continue ;; esac
    for link; do
      case $link in
        "$path") continue 2 ;;
        "$path"/*) mkdir -p "$HOME/$path" && each_sent "$action" "$path/" "$@"; continue 2 ;;
      esac
    done
    "$action" "$path" "$folder"
  done
)

print_sums() { find "./$1" -type f -exec cksum {} +; }
copy_missing() { cp -Rpn "./$1" "$HOME/$2"; }

# Replaces the home's copy of each file that the upload has changed, unless it was changed in the home too.
replace_untouched() {
  grep -aFxvf "$sums" "$sums.new" | while IFS= read -r sent; do
    path=${sent#* * ./}
    [ -f "$path" ] || continue
    [ -e "$HOME/$path" ] || [ -L "$HOME/$path" ] || continue

    own=$(cd "$HOME" && [ -f "./$path" ] && [ ! -L "./$path" ] && cksum "./$path")
    [ "$own" != "$sent" ] || continue

    if [ -n "$own" ] && grep -aFxq -e "$own" "$sums" && cp -p "./$path" "$HOME/.causeway-workdir-part"; then
      mv -f "$HOME/.causeway-workdir-part" "$HOME/$path" && continue
    fi
    printf '%s was changed in the workspace, and is kept; the version that you sent is %s\n' "$path" "$PWD/$path"
  done
}

rm -f "$kept"

# Once for each upload, so that a deleted file stays deleted.
if [ -n "$workdir" ] && [ "$workdir" != "$(cat "$HOME/.causeway-workdir" 2>/dev/null)" ]; then
  # Some versions of grep print nothing if they have no pattern.
  [ -s "$sums" ] || echo none > "$sums"
  each_sent print_sums "" "$@" > "$sums.new"
  replace_untouched > "$kept"
  cat "$kept" >&2

  each_sent copy_missing "" "$@"
  mv -f "$sums.new" "$sums"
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
