#!/usr/bin/env bash
# Usage: ring.sh FOLDER OPTIONS...   Runs `causeway lab up` with the programs of a build or a package, for `make ring`.
set -euo pipefail

die() { printf '%s\n' "ring: $*" >&2; exit 1; }

# Not every shell expands the tilde in `PROGRAMS=~/folder`.
folder=${1/#\~\//$HOME/}
shift

[[ -e $folder ]] || die "there is no folder $folder"
[[ -d $folder ]] || die "$folder is a file. Unpack the package (tar -xf FILE, or dpkg-deb -x FILE FOLDER), and name that folder."

# A folder of programs, a tarball's own folder, an unpacked .deb or RPM, and the folder in which a tarball was unpacked.
program=
for candidate in "$folder"/{.,bin,usr/bin,causeway-*/bin}/causeway; do
  [[ -n $program || ! -f $candidate ]] || program=$candidate
done

[[ -n $program ]] || die "$folder has no program causeway, in itself, bin/ or usr/bin/. PROGRAMS names an unpacked package."
[[ -x $program ]] || die "$program is not executable. Run: chmod +x $(dirname "$program")/causeway*"
"$program" --version >/dev/null || die "$program does not run on this machine"
"$program" lab --help >/dev/null 2>&1 || die "$program is only the client. The ring needs the .deb, the RPM or the tarball."

exec "$program" lab up "$@"
