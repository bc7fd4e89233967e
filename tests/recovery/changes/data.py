"""Uploads, datasets and volumes."""

import hashlib
import random
from typing import Any

from api import Api, Reading, together, unless_missing
from change import Scene, Stage, Steps, change
from losses import Loss
from world import GIB, HOME, LOCAL, PARTNER

from .objects import YUAN, digest_of, real_task, submit

MIB = 1 << 20
VOLUME = ("id", "region", "size_bytes", "state")


def upload_reading(s: Scene, digest: str) -> Reading:
    project = s.project
    return lambda: project.post("/artifacts:missing", digests=[digest])


@change("POST /artifacts", loss=Loss.UPLOADS)
def upload(s: Scene) -> Steps:
    yield upload_reading(s, digest_of(s.name.encode()))
    s.project.post("/artifacts", s.name.encode())


@change("PUT /artifacts/{digest}", loss=Loss.UPLOADS)
def upload_by_digest(s: Scene) -> Steps:
    digest = digest_of(s.name.encode())
    yield upload_reading(s, digest)
    s.project.put(f"/artifacts/{digest}", s.name.encode())


@change("POST /artifacts/{digest}/chunks", "PUT /artifacts/{digest}/chunks", loss=Loss.UPLOADS)
def upload_in_chunks(s: Scene) -> Steps:
    content = random.Random(s.name).randbytes(4096)
    digest = digest_of(content)
    yield upload_reading(s, digest)

    chunks = hashlib.sha256(content).digest() + len(content).to_bytes(4)
    s.project.post(f"/artifacts/{digest}/chunks?size_bytes={len(content)}", chunks)
    s.project.put(f"/artifacts/{digest}/chunks?from=0&to=1", content)


def new_dataset(s: Scene, region: str, *options: Any) -> str:
    """Uploads a folder with the CLI, which knows the format of manifests. Returns the dataset's path."""
    folder = s.world.folder / s.name
    folder.mkdir(exist_ok=True)
    (folder / "rows.txt").write_text(s.name)
    if region == HOME:
        s.world.home.run("data", "put", s.name, folder, "--project", s.project.project or "", *options)
    else:
        s.world.peers[0].run("data", "put", s.name, folder, *options)
    return f"/datasets/{s.name}"


def copies_reading(api: Api, dataset: str) -> Reading:
    """A copy that is fetched again moves to the end of the list, so the order does not count."""
    return unless_missing(lambda: sorted(api.get(dataset)["stored_in"]))


def wait_for_copy(s: Scene, api: Api, dataset: str, region: str) -> None:
    s.wait(f"a copy in {region}", lambda: region in api.get(dataset)["stored_in"])


@change("PUT /datasets/{dataset}")
def add_dataset(s: Scene) -> Steps:
    task = submit(
        s, s.project, real_task(s, "mkdir out; echo $RANDOM >out/rows", outputs=[{"path": "out/"}]), "succeeded"
    )
    yield s.project.reading(f"/datasets/{s.name}", "version", "digest", "state")
    s.project.put(f"/datasets/{s.name}", {"from": f"task:{task.removeprefix('/tasks/')}"})


@change("DELETE /datasets/{dataset}")
def delete_dataset(s: Scene) -> Steps:
    dataset = new_dataset(s, HOME)
    yield s.project.reading(dataset, "version")
    s.project.delete(dataset)


@change("PUT /datasets/{dataset}/copies")
def confirm_copies(s: Scene) -> Steps:
    dataset = new_dataset(s, HOME, "--copies", 1)
    yield s.project.reading(dataset, "copies", "up_to")
    s.project.put(f"{dataset}/copies", up_to=[{"currency": "CNY", "day_micro": YUAN, "total_micro": YUAN}])


@change("PUT /datasets/{dataset}/copies/{region}")
def copy_dataset(s: Scene) -> Steps:
    dataset = new_dataset(s, HOME, "--copies", 1)
    yield copies_reading(s.project, dataset)
    s.project.put(f"{dataset}/copies/{PARTNER}")


@change("DELETE /datasets/{dataset}/copies/{region}", needs_backup=True)
def delete_copy(s: Scene) -> Steps:
    dataset = new_dataset(s, HOME, "--copies", 1)
    s.project.put(f"{dataset}/copies/{PARTNER}")
    wait_for_copy(s, s.project, dataset, PARTNER)
    yield copies_reading(s.project, dataset)
    s.project.delete(f"{dataset}/copies/{PARTNER}")


@change("POST /datasets/{dataset}/declassify")
def declassify_dataset(s: Scene) -> Steps:
    dataset = new_dataset(s, HOME, "--residency", "CN")
    yield s.project.reading(f"{dataset}/restrictions")
    s.project.post(f"{dataset}/declassify", reason="reviewed")


SHARE = "/datasets/{dataset}/shares/{region}/{project}"


@change(f"PUT {SHARE}", f"DELETE {SHARE}")
def share_and_revoke_dataset(s: Scene) -> Steps:
    dataset = new_dataset(s, HOME, "--copies", 1)
    project = s.project
    states = unless_missing(lambda: [share["state"] for share in project.get(dataset).get("shares", [])])

    yield states
    project.put(f"{dataset}/shares/{PARTNER}/default", duration_s=86_400)
    yield states
    project.delete(f"{dataset}/shares/{PARTNER}/default")


@change("POST /dataset-offers:accept")
def accept_dataset(s: Scene) -> Steps:
    dataset = new_dataset(s, PARTNER, "--copies", 1)
    s.partner.put(f"{dataset}/shares/{HOME}/{s.project.project}", duration_s=86_400)
    yield s.project.reading(dataset, "version", "shared_from")
    s.project.post("/dataset-offers:accept", source=f"{PARTNER}/default/{s.name}")


@change("PUT /dataset-cache")
def resize_cache(s: Scene) -> Steps:
    yield s.home.reading("/dataset-cache", "settings")
    s.home.put("/dataset-cache", size_bytes=3 * GIB)


@change("DELETE /dataset-cache/guests/{region}", stage=Stage.LATE)
def delete_guest_datasets(s: Scene) -> Steps:
    dataset = new_dataset(s, PARTNER, "--copies", 1)
    s.partner.put(f"{dataset}/copies/{HOME}")
    wait_for_copy(s, s.partner, dataset, HOME)
    yield s.home.reading("/dataset-cache", "guest_bytes")
    s.home.delete(f"/dataset-cache/guests/{PARTNER}?force=true")


def new_volume(s: Scene, api: Api, region: str = PARTNER) -> str:
    api.post("/volumes", name=s.name, region=region, pool=LOCAL, size_bytes=16 * MIB)
    return f"/volumes/{s.name}"


def fill_volume(s: Scene, **placement: Any) -> None:
    document = real_task(s, "echo rows >data/rows", volumes=[{"name": s.name, "path": "data"}])
    document["placement"] |= placement
    submit(s, s.project, document, "succeeded")


@change("POST /volumes")
def create_volume(s: Scene) -> Steps:
    yield s.project.reading(f"/volumes/{s.name}", *VOLUME)
    new_volume(s, s.project)


@change("PATCH /volumes/{volume}")
def grow_volume(s: Scene) -> Steps:
    volume = new_volume(s, s.project)
    yield s.project.reading(volume, *VOLUME)
    s.project.patch(volume, size_bytes=32 * MIB)


@change("DELETE /volumes/{volume}")
def delete_volume(s: Scene) -> Steps:
    volume = new_volume(s, s.project)
    yield together(s.project.reading(volume, *VOLUME), s.partner.list_reading("/hosted-volumes", "id", name=s.name))
    s.project.delete(volume)


@change("DELETE /hosted-volumes/{volume}")
def delete_hosted_volume(s: Scene) -> Steps:
    volume = s.partner.get(new_volume(s, s.partner, HOME))["id"]
    yield s.home.list_reading("/hosted-volumes", "state", id=volume)
    s.home.delete(f"/hosted-volumes/{volume}")


@change("PATCH /volumes/{volume}/snapshot-settings")
def stop_snapshots(s: Scene) -> Steps:
    volume = new_volume(s, s.project)
    yield s.project.reading(f"{volume}/snapshots", "settings")
    s.project.patch(f"{volume}/snapshot-settings", automatic=False, residency=["CN"])


@change("POST /volumes/{volume}/snapshots")
def take_snapshot(s: Scene) -> Steps:
    volume = new_volume(s, s.project)
    s.project.patch(f"{volume}/snapshot-settings", automatic=False)
    fill_volume(s)
    yield s.project.list_reading("/datasets", "name", "version")
    s.project.post(f"{volume}/snapshots")


@change("POST /volumes/{volume}/move")
def move_volume(s: Scene) -> Steps:
    volume = new_volume(s, s.project, HOME)
    yield s.project.reading(volume, *VOLUME)
    s.project.post(f"{volume}/move", region=PARTNER, pool=LOCAL)
    s.wait("the move", lambda: s.project.get(volume)["region"] == PARTNER)


@change("POST /volumes/{volume}/declassify")
def declassify_volume(s: Scene) -> Steps:
    volume = new_volume(s, s.project)
    fill_volume(s, residency=["CN"])
    yield s.project.reading(f"{volume}/restrictions")
    s.project.post(f"{volume}/declassify", reason="reviewed")
