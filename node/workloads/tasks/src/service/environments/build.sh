# shellcheck shell=sh
# Finds or installs a Python that can run the program in build/. The arguments are the name and text of each module.
set -e
exec >&2

scratch=$(cd "$(mktemp -d)" && pwd -P)
export HOME="$scratch/home" MAMBA_ROOT_PREFIX="$scratch/mamba" CONDA_PKGS_DIRS="$scratch/packages"
export UV_CACHE_DIR="$scratch/uv" UV_PYTHON_INSTALL_DIR="$scratch/pythons"
export XDG_CONFIG_HOME="$HOME/.config"
mkdir "$HOME" "$scratch/build"

while [ $# -gt 0 ]; do
  printf %s "$2" > "$scratch/build/$1"
  shift 2
done

# uv and micromamba would otherwise trust only their own authorities, and not a mirror's.
for bundle in /etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt; do
  if [ -r "$bundle" ]; then export SSL_CERT_FILE="${SSL_CERT_FILE:-$bundle}"; fi
done

conda=$(command -v micromamba || command -v mamba || command -v conda || true)
own=$(command -v python3 || true)
python=$own

if [ -z "$python" ] && [ -n "$conda" ]; then
  "$conda" create -y -p "$scratch/python" --override-channels -c conda-forge python=3.12
  python=$scratch/python/bin/python3
elif [ -z "$python" ] && command -v uv > /dev/null; then
  uv python install --no-config 3.12
  python=$(uv python find --no-config --no-project 3.12)
elif [ -z "$python" ]; then
  # shellcheck disable=SC2016
  echo 'error: an environment needs python3, uv or conda, and none is in PATH; name an `image` that has one'
  exit 127
fi

exec "$python" -u "$scratch/build" "$scratch" "$own" "$conda"
