"""Services and workspaces."""

from typing import Any

from api import Reading, together
from change import Scene, Steps, change
from world import LOCAL, PARTNER

from .objects import SMALL, placement, real_task

SERVICE = ("version", "previous_version", "spec.min_replicas", "spec.max_replicas")
SERVER = "exec /usr/bin/python3 -m http.server --bind 127.0.0.1 $PORT"


def put_service(s: Scene, replicas: str = "0..1", **fields: Any) -> str:
    document = real_task(s, SERVER, service={"replicas": replicas, "ready": "/", "host_network": True}, **fields)
    del document["max_runtime"]
    s.project.put(f"/services/{s.name}", document)
    return f"/services/{s.name}"


def service_reading(s: Scene) -> Reading:
    return together(s.project.reading(f"/services/{s.name}", *SERVICE), lambda: s.world.markers.starts(s.name))


def start_service(s: Scene) -> str:
    service = put_service(s, "1..1")
    s.wait("a replica", lambda: s.project.get(service)["ready"])
    return service


@change("PUT /services/{service}")
def create_service(s: Scene) -> Steps:
    yield service_reading(s)
    start_service(s)


@change("DELETE /services/{service}")
def delete_service(s: Scene) -> Steps:
    service = start_service(s)
    yield service_reading(s)
    s.project.delete(service)


@change("POST /services/{service}/scale")
def scale_service(s: Scene) -> Steps:
    service = start_service(s)
    yield service_reading(s)
    s.project.post(f"{service}/scale", min_replicas=0, max_replicas=0)


def put_idle_service(s: Scene, **fields: Any) -> str:
    return put_service(s, "0..0", **fields)


@change("POST /services/{service}/restart")
def restart_service(s: Scene) -> Steps:
    service = put_idle_service(s)
    yield service_reading(s)
    s.project.post(f"{service}/restart")


@change("POST /services/{service}/rollback")
def roll_back_service(s: Scene) -> Steps:
    put_idle_service(s)
    service = put_idle_service(s, env={"RELEASE": "2"})
    yield service_reading(s)
    s.project.post(f"{service}/rollback", version=1)


@change("POST /services/{service}/keys")
def create_service_key(s: Scene) -> Steps:
    service = put_idle_service(s)
    yield s.project.list_reading(f"{service}/keys")
    s.project.post(f"{service}/keys", name="app")


@change("DELETE /services/{service}/keys/{service_key}")
def revoke_service_key(s: Scene) -> Steps:
    service = put_idle_service(s)
    s.project.post(f"{service}/keys", name="app")
    yield s.project.list_reading(f"{service}/keys")
    s.project.delete(f"{service}/keys/app")


def workspace_reading(s: Scene) -> Reading:
    return s.project.reading(f"/workspaces/{s.name}", "id", "state", "spec", "task", "volume_id")


def start_workspace(s: Scene) -> str:
    spec = SMALL | {"max_runtime": "2h"}
    s.project.post("/workspaces", name=s.name, region=PARTNER, pool=LOCAL, size_bytes=1 << 26, spec=spec)
    path = f"/workspaces/{s.name}"
    s.wait_for_state(s.project, path, "running")
    return path


def stopped_workspace(s: Scene) -> str:
    workspace = start_workspace(s)
    s.project.post(f"{workspace}/stop")
    s.wait_for_state(s.project, workspace, "stopped")
    return workspace


@change("POST /workspaces")
def create_workspace(s: Scene) -> Steps:
    yield workspace_reading(s)
    start_workspace(s)


@change("POST /workspaces/{workspace}/stop")
def stop_workspace(s: Scene) -> Steps:
    workspace = start_workspace(s)
    yield workspace_reading(s)
    s.project.post(f"{workspace}/stop")


@change("POST /workspaces/{workspace}/start")
def resume_workspace(s: Scene) -> Steps:
    workspace = stopped_workspace(s)
    yield workspace_reading(s)
    s.project.post(f"{workspace}/start")


@change("POST /workspaces/{workspace}/extend")
def extend_workspace(s: Scene) -> Steps:
    workspace = start_workspace(s)
    task = s.project.get(workspace)["task"]
    yield together(workspace_reading(s), s.project.reading(f"/tasks/{task}/quote", "totals"))
    s.project.post(f"{workspace}/extend", by_s=3600)


@change("PUT /workspaces/{workspace}/spec")
def change_workspace_spec(s: Scene) -> Steps:
    workspace = start_workspace(s)
    yield workspace_reading(s)
    s.project.put(f"{workspace}/spec", s.project.get(workspace)["spec"] | {"idle_after_s": 7777})


@change("PUT /workspaces/{workspace}/document")
def change_workspace_document(s: Scene) -> Steps:
    workspace = stopped_workspace(s)
    yield s.project.reading(workspace, "document")
    s.project.put(f"{workspace}/document", resources=SMALL, max_runtime="3h", placement=placement(PARTNER, LOCAL))


@change("DELETE /workspaces/{workspace}")
def delete_workspace(s: Scene) -> Steps:
    workspace = stopped_workspace(s)
    yield together(workspace_reading(s), s.project.list_reading("/volumes", "name"))
    s.project.delete(f"{workspace}?cascade=true")
