# shellcheck shell=bash disable=SC1091
# Makes `conda activate` work in a script. micromamba stands in where there is no conda.
export CONDA_ALWAYS_YES=true MAMBA_ALWAYS_YES=true
if command -v conda >/dev/null && [ -f "$(conda info --base 2>/dev/null)/etc/profile.d/conda.sh" ]; then
  set -a
  . "$(conda info --base)/etc/profile.d/conda.sh"
  set +a
elif command -v micromamba >/dev/null; then
  export MAMBA_ROOT_PREFIX=$HOME/.conda
  eval "$(micromamba shell hook --shell bash)"
  conda() { micromamba "$@"; }
fi
