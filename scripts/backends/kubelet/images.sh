#!/usr/bin/env bash
# Builds small images from this machine's programs, and pushes them. For the nodes, that registry is docker.io.
set -euo pipefail
# shellcheck source=scripts/backends/kubelet/env.sh
. "$(dirname "$0")/env.sh"
layers=$(mktemp -d)
trap 'rm -rf "$layers"' EXIT
cd "$layers"

push() { python3 "$kubelet_scripts/push.py" "$REGISTRY" "library/$1" "${@:2}"; }

add() { # add LAYER FILE...: with the libraries that they need
  local file
  for file in "${@:2}" $(ldd "${@:2}" | grep -o '/[^ ]* (' | cut -d' ' -f1 | sort -u); do install -D "$file" "$1$file"; done
}

mkdir -p busybox/{bin,etc,tmp}
cp "$KUBE_DIR/guest/busybox" busybox/bin/
for program in $(busybox/bin/busybox --list | grep -vx busybox); do ln -s busybox "busybox/bin/$program"; done
ln -s /usr/bin/bash busybox/bin/bash
printf 'root:x:0:0::/root:/bin/sh\nnobody:x:65534:65534::/nonexistent:/usr/sbin/nologin\n' > busybox/etc/passwd
chmod 1777 busybox/tmp

# A dynamically linked runner needs these two libraries.
add bash /usr/bin/bash /lib/x86_64-linux-gnu/lib{gcc_s.so.1,m.so.6}
add curl /usr/bin/curl

library=$(/usr/bin/python3 -c 'import sysconfig; print(sysconfig.get_path("stdlib"))')
# The marathon needs fractions of a second, which BusyBox's date lacks.
add python /usr/bin/{python3,date} "$library"/lib-dynload/_json*.so
cp -a --parents "$library"/{*.py,__pycache__,collections,encodings,importlib,json,re,urllib} python

# An image with its own user, whose home folder holds a program and is closed to others.
mkdir -p app/etc
cat busybox/etc/passwd - <<< app:x:1000:1000::/home/app:/bin/sh > app/etc/passwd
printf '#!/bin/sh\necho tool ran\n' | install -D /dev/stdin app/home/app/.local/bin/tool
chown -R 1000:1000 app/home/app
chmod 750 app/home/app

for layer in busybox bash curl python app; do tar -C $layer --numeric-owner --sort name -cf $layer.tar .; done
push pause:latest '{"Cmd": ["/bin/sleep", "2147483647"]}' busybox.tar
push python:latest '{}' busybox.tar bash.tar python.tar
push app:latest '{"User": "1000", "WorkingDir": "/home/app", "Env": ["PATH=/home/app/.local/bin:/usr/bin:/bin"]}' busybox.tar bash.tar app.tar
# The others stand in for Causeway's default images.
for name in base:latest debian:12-slim debian:stable-slim; do push $name '{}' busybox.tar bash.tar; done
python3 "$kubelet_scripts/push.py" "$REGISTRY" curlimages/curl:8.11.1 '{"User": "100"}' busybox.tar bash.tar curl.tar
