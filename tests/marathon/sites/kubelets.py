"""The two real kubelets of scripts/backends/kubelet.sh, which must be up. Without a spare, the job awaits each repair."""

import json
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from shell import CommandFailure, run, wait_for
from sites.base import PRICE, Site

SETTINGS = Path(__file__).resolve().parents[3] / "scripts/backends/kubelet/env.sh"
PODS = "pods --selector causeway.network/tag"


def cluster(script: str, *arguments: str | Path) -> str:
    """Runs a script that may use the cluster's variables and functions."""
    return run("bash", "-ec", f'. "$0"; {script}', SETTINGS, *arguments).strip()


def kubectl(command: str) -> str:
    return cluster(f"kubectl --namespace tasks {command}")


def running_pod(rank: int) -> Any:
    selector = f"{PODS},batch.kubernetes.io/job-completion-index={rank}"
    return json.loads(kubectl(f"get {selector} --sort-by .metadata.creationTimestamp -o json"))["items"][-1]


class Kubelets(Site):
    isolated = False
    ranks = 2
    recovery_timeout_s = 900

    def start(self) -> None:
        # The nodes have the image after the first run, and would not miss the registry.
        always_pull = 'pod_template={spec = {containers = [{name = "run", imagePullPolicy = "Always"}]}}'
        add = ["adapter", "add", "kubernetes", "--namespace", "tasks", "--skip-job", "--set", always_pull, *PRICE]
        script = '"$@" --token-from "$RUN/plugin.token" --listen "127.0.0.1:$GATEWAY" --advertise "$HOST:$GATEWAY"'
        cluster(script, self.provider.program, "--data-dir", self.provider.data, *add)

    def stop(self) -> None:
        self.provider.kill()
        with suppress(CommandFailure):
            cluster('test -f "$KUBECONFIG"')
            kubectl("delete jobs,pods --all --now --wait=false")

    def task_fields(self) -> dict[str, Any]:
        resources = {"gpus": 8, "cpu": 0.5, "memory": "256M", "storage": "100M"}
        fields: dict[str, Any] = {"image": "python", "resources": resources}
        if "hang" in self.planned:
            # On a busy machine, the emulated Python can take over a minute to its first step.
            fields["stall_timeout"] = "3m"
        return fields

    def host_of(self, rank: int) -> str:
        return str(running_pod(rank)["spec"]["nodeName"])

    @contextmanager
    def until_job_is_removed(self) -> Iterator[None]:
        """Leaving the block waits until Causeway has given up the current run."""
        job = running_pod(0)["metadata"]["labels"]["job-name"]
        yield
        wait_for(f"the end of {job}", lambda: not kubectl(f"get job {job} --ignore-not-found"), self.recovery_timeout_s)

    @contextmanager
    def die(self, host: str) -> Iterator[None]:
        with self.until_job_is_removed():
            cluster(f"power_off {host}")
        cluster(f"power_on {host}")
        yield

    @contextmanager
    def reboot(self, host: str) -> Iterator[None]:
        """Nobody drains the node, and it is back before Kubernetes has missed it."""
        cluster(f"power_off {host}; power_on {host}")
        yield

    @contextmanager
    def drain(self, host: str) -> Iterator[None]:
        with self.until_job_is_removed():
            kubectl(f"drain {host} --delete-emptydir-data --force")
        kubectl(f"uncordon {host}")
        yield

    @contextmanager
    def replace(self, host: str) -> Iterator[None]:
        """The new node has the old one's name."""
        with self.until_job_is_removed():
            cluster(f"power_off {host}; kubectl delete node {host}")
        cluster(f"register_node {host}; power_on {host}")
        yield

    @contextmanager
    def preempt(self) -> Iterator[None]:
        resources = {"limits": {"nvidia.com/gpu": 8}}
        container = {"name": "urgent", "image": "base", "command": ["true"], "resources": resources}
        spec = {"priorityClassName": "urgent", "restartPolicy": "Never", "containers": [container]}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "urgent"}, "spec": spec}

        cluster('kubectl create priorityclass urgent --value 1000; kubectl create -f - <<< "$1"', json.dumps(pod))
        yield
        cluster("kubectl delete pod/urgent priorityclass/urgent")

    @contextmanager
    def time_limit(self) -> Iterator[None]:
        """The operator shortens a pod's deadline, which its kubelet enforces."""
        yield
        patch = json.dumps({"spec": {"activeDeadlineSeconds": 150}})
        kubectl(f"patch pod {running_pod(0)['metadata']['name']} --patch '{patch}'")

    @contextmanager
    def registry_down(self) -> Iterator[None]:
        """The outage lasts until a run has been given up because of it."""
        cluster("stop_part registry")
        try:
            with self.drain(self.host_of(0)):
                wait_for("a failed pull", lambda: "ImagePull" in kubectl(f"get {PODS}"), self.recovery_timeout_s)
            with self.until_job_is_removed():
                pass
        finally:
            cluster("start_registry")
        yield
