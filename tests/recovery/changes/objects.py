"""Objects that changes of several kinds prepare."""

import hashlib
import json
from datetime import UTC, datetime, timedelta
from typing import Any

from api import Api
from change import Scene
from world import FAKE, GIB, HOME, LOCAL, PARTNER

PASSWORD = "correct horse battery staple"
YUAN = 1_000_000
HOUR_MS = 3_600_000

SMALL = {"cpu": "100m", "memory": "128MiB", "storage": "16MiB"}


def time_in(**span: float) -> str:
    return (datetime.now(UTC) + timedelta(**span)).strftime("%Y-%m-%dT%H:%M:%SZ")


def placement(region: str, pool: str) -> dict[str, Any]:
    return {"regions": [region], "filter": f'pool = "{pool}"'}


def real_task(scene: Scene, then: str = "true", region: str = PARTNER, **fields: Any) -> dict[str, Any]:
    """The document of a task that sends a marker, and then runs a shell command."""
    return {
        "name": scene.name,
        "command": scene.world.markers.command(scene.name, then),
        "resources": SMALL,
        "max_runtime": "1h",
        "placement": placement(region, LOCAL),
    } | fields


def fake_task(scene: Scene, run_ms: int, region: str = PARTNER, **fields: Any) -> dict[str, Any]:
    return {
        "name": scene.name,
        "command": ["true"],
        "env": {"FAKE_SCRIPT": json.dumps({"run_ms": run_ms})},
        "resources": SMALL,
        "max_runtime": "2h",
        "placement": placement(region, FAKE),
    } | fields


def submit(scene: Scene, api: Api, document: dict[str, Any], *states: str) -> str:
    """Returns the task's path, once it is in one of these states."""
    path = f"/tasks/{api.post('/tasks', document)['id']}"
    if states:
        scene.wait_for_state(api, path, *states)
    return path


def confirmed_receipt(scene: Scene, buyer: Api, provider: str, pool: str = FAKE) -> Any:
    """Runs a short task at the provider."""
    document = fake_task(scene, 300, placement=placement(provider, pool))
    task = submit(scene, buyer, document, "succeeded").removeprefix("/tasks/")
    return scene.wait("a receipt", lambda: buyer.items(f"/receipts?task={task}", state="confirmed"))[0]


def sold_receipt(scene: Scene) -> Any:
    return confirmed_receipt(scene, scene.partner, HOME)


def bought_receipt(scene: Scene) -> Any:
    return confirmed_receipt(scene, scene.project, PARTNER)


def new_user(scene: Scene, api: Api, role: str, project: str | None = None) -> Api:
    """Returns a client of a new user with one role."""
    api.post("/users", name=scene.name)
    api.post("/grants", user=scene.name, role=role, project=project)
    return api.with_token(api.post("/tokens", user=scene.name)["token"])


def digest_of(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def definition(backend: str = "manual", servers: int = 1) -> dict[str, Any]:
    """A pool's definition."""
    per_server = {"cpu_milli": 8000, "memory_bytes": 16 * GIB, "storage_bytes": 100 * GIB, "chip_milli": 0}
    return {
        "backend": backend,
        "class": "GC",
        "firmness": "held" if backend != "manual" else "estimate",
        "price": {"currency": "CNY", "cpu_core_hour_micro": 100 * YUAN},
        "classes": [{"name": "host", "cpu_model": "INX8380", "servers": servers, "per_server": per_server}],
    }


def new_pool(scene: Scene, backend: str = "manual") -> str:
    scene.home.put(f"/pool-definitions/{scene.name}", definition=definition(backend))
    return scene.name
