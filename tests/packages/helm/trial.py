"""Three regions from the Helm chart. The first has a standby, and two replicas of a plugin that drives the cluster."""

import json
import os
import shutil
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from pods import Json, Pod, get, run, secret

WORK = Path(sys.argv[1])
NAMESPACE = "causeway"
ADDRESSES = {"east-0": "127.0.47.10", "east-1": "127.0.47.11", "west-0": "127.0.47.12", "north-0": "127.0.47.13"}
NAMES = {f"{pod}.{pod[:-2]}-nodes.{NAMESPACE}.svc": address for pod, address in ADDRESSES.items()}
# No machine has this label, so the test kit's stand-in for kubelets runs only the pods of tasks.
UNSCHEDULED = {"nodeSelector": {"causeway.network/run-by": "podman"}}


def until(what: str, condition: Callable[[], object]) -> None:
    began = time.monotonic()
    failure = None
    while time.monotonic() < began + 120:
        try:
            if condition():
                print(f"ok after {time.monotonic() - began:4.1f} s: {what}", flush=True)
                return
        except RuntimeError as error:
            failure = error
        time.sleep(0.3)
    raise TimeoutError(f"{what}; the last failure: {failure}")


def helm(verb: str, region: str, values: Json) -> None:
    common = {
        "image": {"repository": "localhost/causeway", "tag": "trial"},
        "region": {"name": region, "city": "G110100", "country": "CN"},
        "pluginDefaults": UNSCHEDULED,
    }
    run("helm", verb, region, "packaging/helm", "-n", NAMESPACE, "--values=-", stdin=json.dumps(common | values))


def admitted(region: str, component: str, count: int) -> list[Json]:
    selector = f"--selector=app.kubernetes.io/instance={region},app.kubernetes.io/component={component}"
    until(
        f"{count} pods of {region}'s {component} are admitted",
        lambda: len(get(NAMESPACE, "pods", selector)["items"]) == count,
    )
    pods: list[Json] = get(NAMESPACE, "pods", selector)["items"]
    return pods


def nodes(region: str, count: int) -> list[Pod]:
    pods = admitted(region, "node", count)
    return [Pod(pod, ADDRESSES[pod["metadata"]["name"]], NAMES, WORK / "pods") for pod in pods]


def cli(pod: Pod, *arguments: str, stdin: str = "") -> Json:
    result: Json = json.loads(pod.exec("causeway", *arguments, "-o=json", stdin=stdin))
    return result


def submit(pod: Pod, name: str, script: str) -> None:
    resources = {"cpu": "100m", "memory": "128 MiB", "storage": "1 MiB"}
    task = {"name": name, "command": ["/bin/sh", "-c", script], "resources": resources, "max_runtime": "20m"}
    cli(pod, "task", "run", "-", stdin=json.dumps(task | {"retry": {"max_attempts": 1}}))


def is_in_state(pod: Pod, task: str, state: str) -> bool:
    found = cli(pod, "task", "status", task)
    assert found["state"] != "failed", found
    return bool(found["state"] == state)


def is_paired(active: Pod) -> bool:
    pair = cli(active, "standby", "status")
    return bool(pair["role"] == "active" and pair["in_sync"])


def make_namespace() -> None:
    run("kubectl", "create", "namespace", NAMESPACE)
    run("kubectl", "label", "namespace", NAMESPACE, "pod-security.kubernetes.io/enforce=restricted")
    until("the namespace has a service account", lambda: get(NAMESPACE, "serviceaccount", "default"))
    try:
        run("kubectl", "-n", NAMESPACE, "run", "unconfined", "--image=none", "--dry-run=server")
    except RuntimeError as error:
        assert 'violates PodSecurity "restricted' in str(error), error
    else:
        raise AssertionError("the namespace admits a pod without a security context")


def join(region: str, inviter: Pod, approver: Pod | None) -> Pod:
    token = inviter.exec("causeway", "member", "invite", "--for", region, "-q")
    name = f"{region}-invitation"
    run("kubectl", "-n", NAMESPACE, "create", "secret", "generic", name, "--from-file=token=/dev/stdin", stdin=token)
    node = UNSCHEDULED | {"standby": False}
    helm("install", region, {"federation": {"invitationSecret": name}, "node": node, "plugins": {"cluster": None}})
    [pod] = nodes(region, 1)
    with ThreadPoolExecutor() as pool:
        started = pool.submit(pod.start)
        if approver:
            until(f"{region} is approved", lambda: cli(approver, "member", "approve", region))
        started.result()
    until(f"{region} has joined", pod.is_ready)
    return pod


def main() -> None:
    make_namespace()
    # The pods of tasks are processes of this machine, which knows the nodes only by their addresses.
    config = f'image = "causeway.test/host"\nrunner = "{os.environ["PROGRAMS"]}/causeway-runner"'
    hosts = [ADDRESSES["east-0"], ADDRESSES["east-1"]]
    values = {"node": UNSCHEDULED | {"hosts": hosts}, "plugins": {"cluster": {"config": config}}}
    helm("install", "east", values)
    first, second = nodes("east", 2)
    with ThreadPoolExecutor() as pool:
        list(pool.map(Pod.start, [second, first]))
    until("the founder is ready", first.is_ready)
    until("the standby is in sync", lambda: is_paired(first))
    assert second.passes("livenessProbe") and not second.is_ready()

    until("the plugin has a certificate", lambda: "key.pem" in secret(NAMESPACE, "east-plugin-cluster"))
    replicas = enumerate(admitted("east", "plugin-cluster", 2))
    plugins = [Pod(pod, f"127.0.47.2{number}", NAMES, WORK / "pods") for number, pod in replicas]
    for plugin in plugins:
        plugin.start()
        until(f"{plugin.name} is ready", plugin.is_ready)
    go = WORK / "go"
    submit(first, "long", f"echo before; while [ ! -e {go} ]; do sleep 0.2; done; echo after")
    for number in range(4):
        submit(first, f"short-{number}", "true")
    until("short tasks succeed", lambda: all(is_in_state(first, f"short-{n}", "succeeded") for n in range(4)))
    until("a long task runs", lambda: is_in_state(first, "long", "running"))
    answers = [one["answers"] for one in cli(first, "adapter", "show", "cluster")["plugin"]["processes"]]
    assert len(answers) == 2 and min(answers) > 0, answers
    plugins.pop().kill()

    join("north", first, approver=join("west", first, approver=None))
    until("the standby may take over", lambda: cli(first, "standby", "status")["automatic"])
    first.kill()
    shutil.rmtree(first.folder / "data")
    until("the standby takes over from a pod whose disk is lost", second.is_ready)
    first.start()
    until("that pod returns as the standby", lambda: is_paired(second))

    names = ["east-admin", "east-plugin-cluster", "east-standby", "east-tls"]
    secrets = [secret(NAMESPACE, name) for name in names]
    helm("upgrade", "east", values | {"config": '[log]\nformat = "json"'})
    for replaced, active in [(first, second), (second, first)]:
        replaced.stop()
        replaced.start()
        until(f"{replaced.name} is upgraded, and {active.name} active", partial(is_paired, active))
    assert [secret(NAMESPACE, name) for name in names] == secrets

    until("the plugin has followed", plugins[0].is_ready)
    go.touch()
    until("the long task succeeds in its first attempt", lambda: is_in_state(first, "long", "succeeded"))

    larger = values | {"node": UNSCHEDULED | {"hosts": hosts, "storage": {"size": "4Ti"}}}
    renamed = values | {"region": {"name": "other", "city": "G110100", "country": "CN"}}
    for changed, refusal in [(larger, "--cascade=orphan"), (renamed, "cannot change")]:
        try:
            helm("upgrade", "east", changed)
        except RuntimeError as error:
            assert refusal in str(error), error
        else:
            raise AssertionError(f"no refusal with {refusal}")
    run("kubectl", "-n", NAMESPACE, "delete", "statefulset", "east", "--cascade=orphan", "--timeout=60s")
    helm("upgrade", "east", larger)
    assert first.exec("causeway", "task", "logs", "long") == "before\nafter\n"
    submit(second, "last", "true")
    until("a task that was submitted at the standby succeeds", lambda: is_in_state(second, "last", "succeeded"))


if __name__ == "__main__":
    main()
