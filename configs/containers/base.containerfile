# A default image for a pool: Python, pip, uv, conda, compilers, Open MPI and the usual tools, on top of the toolkit for the pool's chips.
#
#   podman build -f configs/containers/base.containerfile -t registry.example/causeway-base:cuda12.8 configs/containers
#   podman push registry.example/causeway-base:cuda12.8
#   causeway pool change h800 --default-image registry.example/causeway-base:cuda12.8
#
# BASE is any image of Ubuntu or Debian whose toolkit suits the pool's driver: one of ROCm or CANN, or ubuntu:24.04 for a pool without chips.
ARG BASE=docker.io/nvidia/cuda:12.8.1-devel-ubuntu24.04
ARG MICROMAMBA=docker.io/mambaorg/micromamba:2

FROM $MICROMAMBA AS micromamba

FROM $BASE
ARG PYTHON=3.12
ARG CHANNEL=conda-forge

RUN apt-get update \
 && DEBIAN_FRONTEND=noninteractive apt-get install --yes --no-install-recommends \
      build-essential ca-certificates cmake curl git git-lfs ibverbs-providers less libibverbs1 ninja-build \
      libopenmpi-dev openmpi-bin openssh-client pkg-config procps rsync tmux unzip wget \
 && rm -rf /var/lib/apt/lists/*

COPY --from=micromamba /bin/micromamba /usr/local/bin/micromamba
RUN micromamba create --yes --prefix /opt/conda --override-channels --channel "$CHANNEL" "python=$PYTHON" pip uv conda \
 && micromamba clean --all --yes \
 && printf 'channels:\n  - conda-forge\n' > /opt/conda/.condarc

ENV PATH=/opt/conda/bin:$PATH
# Tasks bring their own command.
ENTRYPOINT []
CMD ["bash"]
