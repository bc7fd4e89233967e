"""Does a kubelet's part with podman: runs a pod as the API server has admitted it.

All pods share this machine's network, so each gets a loopback address, which replaces 0.0.0.0 in its variables.
"""

import base64
import json
import os
import shutil
import ssl
import subprocess
import urllib.request
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

Json = dict[str, Any]


def run(*command: str, stdin: str = "") -> str:
    done = subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        raise RuntimeError(f"{' '.join(command)} ended with {done.returncode}: {done.stdout}{done.stderr}")
    return done.stdout


def get(namespace: str, *what: str) -> Json:
    result: Json = json.loads(run("kubectl", "-n", namespace, "get", *what, "-o=json"))
    return result


def secret(namespace: str, name: str) -> dict[str, str]:
    data = get(namespace, "secret", name).get("data", {})
    return {key: base64.b64decode(value).decode() for key, value in data.items()}


class Pod:
    def __init__(self, pod: Json, address: str, names: dict[str, str], folder: Path) -> None:
        """`names` are the DNS names that the pod can resolve."""
        self.name: str = pod["metadata"]["name"]
        self.namespace: str = pod["metadata"]["namespace"]
        self.spec: Json = pod["spec"]
        self.address, self.names, self.folder = address, names, folder / self.name
        self.processes: list[subprocess.Popen[bytes]] = []

    def _files(self, source: Json) -> dict[str, str]:
        """The content of a volume. Raises KeyError if a Secret lacks a key, for which a kubelet would wait."""
        if "projected" in source:
            return {path: text for part in source["projected"]["sources"] for path, text in self._files(part).items()}
        if "serviceAccountToken" in source:
            token = run("kubectl", "-n", self.namespace, "create", "token", self.spec["serviceAccountName"])
            return {source["serviceAccountToken"]["path"]: token.strip()}
        if "downwardAPI" in source:
            return {item["path"]: self._field(item) for item in source["downwardAPI"]["items"]}
        if "secret" in source:
            source = source["secret"]
            data = secret(self.namespace, source["secretName"])
        elif "configMap" in source:
            source = source["configMap"]
            data = get(self.namespace, "configmap", source["name"])["data"]
        else:
            assert "emptyDir" in source or "persistentVolumeClaim" in source, source
            return {}
        return {item["path"]: data[item["key"]] for item in source["items"]} if "items" in source else data

    def _field(self, source: Json) -> str:
        return {"metadata.name": self.name, "metadata.namespace": self.namespace}[source["fieldRef"]["fieldPath"]]

    def _make_volumes(self) -> None:
        group = self.spec["securityContext"]["fsGroup"]
        for volume in self.spec["volumes"]:
            path = self.folder / volume["name"]
            if "persistentVolumeClaim" not in volume:
                shutil.rmtree(path, ignore_errors=True)
            path.mkdir(parents=True, exist_ok=True)
            os.chown(path, 0, group)
            path.chmod(0o2770)
            for name, text in self._files(volume).items():
                (path / name).write_text(text)
                (path / name).chmod(volume.get("secret", {}).get("defaultMode", 0o644))

    def _start(self, container: Json) -> "subprocess.Popen[bytes]":
        api = urlsplit(run("kubectl", "config", "view", "-o=jsonpath={.clusters[0].cluster.server}"))
        env = {"KUBERNETES_SERVICE_HOST": str(api.hostname), "KUBERNETES_SERVICE_PORT": str(api.port)}
        for source in container.get("envFrom", []):
            env |= get(self.namespace, "configmap", source["configMapRef"]["name"])["data"]
        for one in container.get("env", []):
            env[one["name"]] = one["value"] if "value" in one else self._field(one["valueFrom"])
        user, limits = self.spec["securityContext"], container["securityContext"]
        assert limits["readOnlyRootFilesystem"] and not limits["allowPrivilegeEscalation"], limits
        assert limits["capabilities"] == {"drop": ["ALL"]}, limits
        command = ["podman", "run", "--rm", "--pull=never", "--log-driver=none", "--network=host", "--http-proxy=false"]
        command += ["--read-only", "--read-only-tmpfs=false", "--cap-drop=all", "--security-opt=no-new-privileges"]
        # By default, podman asks for more than some hosts allow.
        command += ["--ulimit=nproc=1024:1024", "--ulimit=nofile=4096:4096"]
        command += [f"--name={self.name}.{container['name']}", f"--user={user['runAsUser']}:{user['runAsGroup']}"]
        command += [f"--add-host={name}:{address}" for name, address in self.names.items()]
        command += [f"--env={name}={value.replace('0.0.0.0', self.address)}" for name, value in env.items()]
        for mount in container["volumeMounts"]:
            mode = "ro" if mount.get("readOnly") else "rw"
            command.append(f"--volume={self.folder / mount['name']}:{mount['mountPath']}:{mode}")
        command += [f"--entrypoint={json.dumps(container['command'])}", container["image"]]
        with (self.folder / f"{container['name']}.log").open("ab") as log:
            return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=self.folder)

    def start(self) -> None:
        """Returns once the init containers have succeeded. No container is restarted, so that a failure shows."""
        self._make_volumes()
        for container in self.spec.get("initContainers", []):
            if self._start(container).wait(timeout=180) != 0:
                raise RuntimeError((self.folder / f"{container['name']}.log").read_text())
        self.processes = [self._start(container) for container in self.spec["containers"]]

    def _main(self) -> str:
        return f"{self.name}.{self.spec['containers'][0]['name']}"

    def exec(self, *command: str, stdin: str = "") -> str:
        return run("podman", "exec", "--interactive", self._main(), *command, stdin=stdin)

    def passes(self, probe: str) -> bool:
        """Whether a probe of the first container succeeds. Like a kubelet, it verifies no certificate."""
        container = self.spec["containers"][0]
        request = container[probe]["httpGet"]
        port = next(port["containerPort"] for port in container["ports"] if port["name"] == request["port"])
        context = ssl.create_default_context()
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context)
        )
        try:
            opener.open(f"{request['scheme'].lower()}://{self.address}:{port}{request['path']}", timeout=3).close()
        except OSError:
            return False
        return True

    def is_ready(self) -> bool:
        assert all(process.poll() is None for process in self.processes), f"a container of {self.name} has ended"
        return self.passes("readinessProbe")

    def stop(self) -> None:
        """Deletes the pod in the orderly way. Its containers must end on SIGTERM."""
        assert self._signal("TERM") == [0] * len(self.spec["containers"])

    def kill(self) -> None:
        self._signal("KILL")

    def _signal(self, signal: str) -> list[int]:
        run("podman", "kill", f"--signal={signal}", *(f"{self.name}.{one['name']}" for one in self.spec["containers"]))
        return [process.wait(timeout=self.spec["terminationGracePeriodSeconds"]) for process in self.processes]
