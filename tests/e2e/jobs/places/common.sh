# shellcheck shell=bash

# task NAME SCRIPT FIELDS [OPTION...]: runs a task to its end.
task() {
  printf 'name: %s\nrun: %s\n%b\n' "$1" "$2" "$3" > "$1.yaml"
  causeway task run "$1.yaml" --wait "${@:4}"
}

# member USER PROJECT: creates a submitter, whose token is then in USER.key.
member() {
  causeway user create "$1"
  causeway role grant submitter --user "$1" --project "$2"
  causeway token create --user "$1" -o json | field token > "$1.key"
  chmod 600 "$1.key"
}

# api ROUTE URL FOLDER [OPTION...]: calls the node with that URL and data folder. A refusal has the exit code 22.
api() {
  curl -sS --noproxy '*' --fail-with-body -H "Authorization: Bearer $(cat "$3/api.key")" "${@:4}" "$2/v1/$1"
}
