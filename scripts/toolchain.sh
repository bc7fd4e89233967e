#!/usr/bin/env bash
# Prints the folder of a C and C++ toolchain for glibc 2.28, and fetches it from conda-forge on first use. Needs no root.
#
#   FOLDER/cc, FOLDER/c++   the compilers, which also link
#   FOLDER/static-sysroot   glibc 2.34, for static programs: an older one needs its shared libraries to resolve host names
set -euo pipefail

cache=$(realpath -m "${CAUSEWAY_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/causeway}")
folder=$cache/toolchain-glibc-2.28
platform=linux-$(uname -m | sed 's/x86_64/64/')
triple=$(uname -m)-conda-linux-gnu

if [ ! -e "$folder/cc" ]; then
  installer=$(command -v micromamba || command -v mamba || command -v conda) || {
    echo "toolchain: install micromamba, mamba or conda; or pass GLIBC=system to build for this machine's glibc and newer" >&2
    exit 1
  }
  fetch() {
    CONDA_OVERRIDE_GLIBC=2.34 "$installer" create --yes --quiet --override-channels --channel conda-forge \
      --prefix "$folder/$1" "${@:2}" >&2
  }
  echo "toolchain: fetching GCC and glibc 2.28 from conda-forge" >&2
  rm -rf "$folder"
  fetch gcc "gxx_impl_$platform=14" "sysroot_$platform=2.28"
  fetch static "sysroot_$platform=2.34"
  # The programs must need nothing from this folder: they get no run path into it, and libstdc++ is linked in.
  sed -i 's/%{!static:-rpath [^}]*}//' "$folder/gcc/lib/gcc/$triple"/*/specs
  find "$folder/gcc" -name libstdc++.so -delete
  ln -s "static/$triple/sysroot" "$folder/static-sysroot"
  ln -s "gcc/bin/$triple-g++" "$folder/c++"
  ln -s "gcc/bin/$triple-gcc" "$folder/cc"
fi
printf '%s\n' "$folder"
