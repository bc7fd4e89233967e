#!/usr/bin/env bash
# Installs llama.cpp from conda-forge, with Python and the official clients, and prints the folder. LLAMA_ENV names another.
set -euo pipefail
folder=${LLAMA_ENV:-${CAUSEWAY_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/causeway}/llama-env}

if [ ! -d "$folder" ]; then
  conda=$(command -v micromamba || command -v mamba || command -v conda) \
    || { echo "install micromamba, or set LLAMA_ENV to an installation of llama.cpp and Python" >&2; exit 1; }
  "$conda" create -y -q -p "$folder" --override-channels -c conda-forge 'llama.cpp=*=cpu*' python=3.12 pip >&2
fi

"$folder/bin/python" -c 'import anthropic, gguf, huggingface_hub, openai' 2>/dev/null \
  || "$folder/bin/python" -m pip install -q anthropic gguf huggingface_hub openai >&2
echo "$folder"
