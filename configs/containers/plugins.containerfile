# The plugins in one image: for configs/kubernetes, and for `image` in [[adapters.plugin]] with the program as `args`.
#
#   make build
#   podman build -f configs/containers/plugins.containerfile -t registry.example/causeway-plugins:0.1.0 ~/.cache/causeway/target/release
#
# The programs need a glibc as new as that of the machine that built them: name such a Debian by --build-arg BASE=IMAGE.
ARG BASE=docker.io/library/debian:stable-slim
FROM $BASE
# certificates of public authorities; a platform with one of its own is checked by the plugin's `ca_file`
RUN apt-get update \
 && apt-get install --yes --no-install-recommends ca-certificates \
 && rm -rf /var/lib/apt/lists/*
COPY causeway-adapter-kubernetes causeway-adapter-openstack causeway-adapter-rest causeway-adapter-slurm causeway-adapter-vmware /usr/local/bin/
USER 65532:65532
