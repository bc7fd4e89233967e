"""Pools, their terms, and the region's own settings."""

from typing import Any

from api import Reading, together
from change import Scene, Stage, Steps, change
from world import LOCAL

from .objects import YUAN, definition, new_pool, time_in


def definition_reading(s: Scene) -> Reading:
    return s.home.reading(f"/pool-definitions/{s.name}", "definition", "state", "revision", "values")


def pool_reading(s: Scene, *fields: str) -> Reading:
    return s.home.list_reading("/pools?own=true", *fields, name=s.name)


@change("PUT /pool-definitions/{pool}")
def define_pool(s: Scene) -> Steps:
    yield together(definition_reading(s), pool_reading(s, "backend"))
    new_pool(s)


@change("POST /pool-definitions/{pool}/deactivate")
def deactivate_pool(s: Scene) -> Steps:
    new_pool(s)
    yield together(definition_reading(s), pool_reading(s, "cordoned"))
    s.home.post(f"/pool-definitions/{s.name}/deactivate")


@change("POST /pool-definitions/{pool}/activate")
def activate_pool(s: Scene) -> Steps:
    s.home.post(f"/pool-definitions/{new_pool(s)}/deactivate")
    yield together(definition_reading(s), pool_reading(s, "cordoned"))
    s.home.post(f"/pool-definitions/{s.name}/activate")


@change("POST /pool-definitions/{pool}/retire")
def retire_pool(s: Scene) -> Steps:
    new_pool(s)
    yield together(definition_reading(s), pool_reading(s, "backend"))
    s.home.post(f"/pool-definitions/{s.name}/retire")


@change("POST /pool-definitions/{pool}/attributes")
def state_attributes(s: Scene) -> Steps:
    yield s.home.reading(f"/pool-definitions/{new_pool(s)}/attributes")
    s.home.post(f"/pool-definitions/{s.name}/attributes", bandwidth="400G")


@change("PUT /pool-definitions/{pool}/settings")
def require_chips(s: Scene) -> Steps:
    new_pool(s)
    yield pool_reading(s, "require_chips")
    s.home.put(f"/pool-definitions/{s.name}/settings", require_chips=True)


@change("POST /pool-definitions/{pool}/software")
def set_default_image(s: Scene) -> Steps:
    new_pool(s)
    yield pool_reading(s, "default_image")
    s.home.post(f"/pool-definitions/{s.name}/software", default_image="localhost/base:1")


def import_pool(s: Scene) -> None:
    rows = f"pool,server_class,servers,cpu_model,cores,memory,storage\n{s.name},host,3,INX8380,8,16GiB,100GiB\n"
    s.home.post("/pool-definitions:import?backend=manual&file_name=pools.csv", rows.encode())


@change("POST /pool-definitions:import")
def import_pools(s: Scene) -> Steps:
    yield definition_reading(s)
    import_pool(s)


@change("POST /pool-definitions/{pool}/forget")
def forget_source(s: Scene) -> Steps:
    import_pool(s)
    path = f"/pool-definitions/{s.name}"
    s.home.put(path, definition=definition(), revision=s.home.get(path)["revision"])
    yield definition_reading(s)
    s.home.post(f"/pool-definitions/{s.name}/forget", source="api")


@change("POST /pool-form")
def fill_in_form(s: Scene) -> Steps:
    yield definition_reading(s)
    servers = {"servers": "2", "cpu_model": "INX8380", "cores": "8", "memory": "16GiB", "storage": "100GiB"}
    s.home.post("/pool-form", pool=s.name, backend="manual", classes=[servers])


@change("PUT /pool-precedence")
def reorder_sources(s: Scene) -> Steps:
    yield s.home.reading("/pool-precedence")
    s.home.put("/pool-precedence", sources=["discovery", "form"])


def submit_definition(s: Scene) -> str:
    return f"/pool-submissions/{s.home.post('/pool-submissions', pool=s.name, definition=definition())['id']}"


@change("POST /pool-submissions")
def submit_pool(s: Scene) -> Steps:
    yield s.home.list_reading("/pool-submissions", "id", "state", pools=[s.name])
    submit_definition(s)


@change("POST /pool-submissions/{id}/approve")
def approve_submission(s: Scene) -> Steps:
    submission = submit_definition(s)
    yield together(s.home.reading(submission, "state"), definition_reading(s))
    s.home.post(f"{submission}/approve")


@change("POST /pool-submissions/{id}/reject")
def reject_submission(s: Scene) -> Steps:
    submission = submit_definition(s)
    yield s.home.reading(submission, "state", "reason")
    s.home.post(f"{submission}/reject", reason="too small")


@change("POST /pool-submissions/{id}/withdraw")
def withdraw_submission(s: Scene) -> Steps:
    submission = submit_definition(s)
    yield s.home.reading(submission, "state")
    s.home.post(f"{submission}/withdraw")


@change("POST /pools/{pool}/cordon")
def cordon_pool(s: Scene) -> Steps:
    new_pool(s)
    yield pool_reading(s, "cordoned")
    s.home.post(f"/pools/{s.name}/cordon")


@change("POST /pools/{pool}/uncordon")
def uncordon_pool(s: Scene) -> Steps:
    s.home.post(f"/pools/{new_pool(s)}/cordon")
    yield pool_reading(s, "cordoned")
    s.home.post(f"/pools/{s.name}/uncordon")


@change("POST /pools/{pool}/drain")
def drain_pool(s: Scene) -> Steps:
    new_pool(s)
    yield pool_reading(s, "cordoned", "draining")
    s.home.post(f"/pools/{s.name}/drain", deadline_s=86400)


@change("POST /pools/{pool}/booking-terms")
def set_booking_terms(s: Scene) -> Steps:
    yield s.home.list_reading("/booking-terms", pool=new_pool(s, "fake"))
    s.home.post(f"/pools/{s.name}/booking-terms", fee_percent=33)


@change("DELETE /pools/{pool}/booking-terms")
def delete_booking_terms(s: Scene) -> Steps:
    s.home.post(f"/pools/{new_pool(s, 'fake')}/booking-terms", fee_percent=33)
    yield s.home.list_reading("/booking-terms", pool=s.name)
    s.home.delete(f"/pools/{s.name}/booking-terms")


@change("PUT /pools/{pool}/chip-privacy")
def hide_chips(s: Scene) -> Steps:
    yield s.home.reading(f"/pools/{new_pool(s)}/chip-privacy")
    s.home.put(f"/pools/{s.name}/chip-privacy", private=True)


@change("PUT /pools/{pool}/exec")
def refuse_exec(s: Scene) -> Steps:
    yield s.home.reading(f"/pools/{new_pool(s)}/exec")
    s.home.put(f"/pools/{s.name}/exec", allowed=False)


@change("PATCH /pools/{pool}/machines")
def set_machine_terms(s: Scene) -> Steps:
    yield s.home.reading(f"/pools/{new_pool(s)}/machines")
    s.home.patch(f"/pools/{s.name}/machines", login="tenant")


def add_points(s: Scene) -> None:
    hour = f"{time_in(hours=3)[:13]}:00:00Z"
    s.home.post(f"/pools/{s.name}/series", points=[{"time": hour, "cpu_core_hour_micro": 150 * YUAN}])


@change("POST /pools/{pool}/series")
def add_series(s: Scene) -> Steps:
    yield s.home.reading(f"/pools/{new_pool(s)}/series", "last_known")
    add_points(s)


@change("DELETE /pools/{pool}/series")
def delete_series(s: Scene) -> Steps:
    new_pool(s)
    add_points(s)
    yield s.home.reading(f"/pools/{s.name}/series", "last_known")
    s.home.delete(f"/pools/{s.name}/series")


@change("POST /pools/{pool}/spot")
def sell_spot(s: Scene) -> Steps:
    new_pool(s, "fake")
    yield pool_reading(s, "spot")
    s.home.post(f"/pools/{s.name}/spot", discount_permille=500)


@change("DELETE /pools/{pool}/spot")
def stop_selling_spot(s: Scene) -> Steps:
    s.home.post(f"/pools/{new_pool(s, 'fake')}/spot", discount_permille=500)
    yield pool_reading(s, "spot")
    s.home.delete(f"/pools/{s.name}/spot")


def change_scheduling(s: Scene, **fields: Any) -> None:
    current = s.home.get("/scheduling-policy")
    s.home.put("/scheduling-policy", policy=current["policy"] | fields, revision=current["revision"])


@change("PUT /scheduling-policy")
def set_scheduling_policy(s: Scene) -> Steps:
    yield s.home.reading("/scheduling-policy")
    change_scheduling(s, refuse_regions=["urumqi"])


@change("POST /scheduling-policy:reset")
def reset_scheduling_policy(s: Scene) -> Steps:
    change_scheduling(s, tie_permille=21)
    yield s.home.reading("/scheduling-policy")
    s.home.post("/scheduling-policy:reset", revision=s.home.get("/scheduling-policy")["revision"])


def region_reading(s: Scene) -> Reading:
    return s.home.list_reading("/pools?own=true", "cordoned", "draining", name=LOCAL)


@change("POST /region/cordon", stage=Stage.LAST)
def cordon_region(s: Scene) -> Steps:
    s.home.post("/region/uncordon")
    yield region_reading(s)
    s.home.post("/region/cordon")


@change("POST /region/drain", stage=Stage.LAST)
def drain_region(s: Scene) -> Steps:
    s.home.post("/region/uncordon")
    yield region_reading(s)
    s.home.post("/region/drain")


@change("POST /region/uncordon", stage=Stage.LAST)
def uncordon_region(s: Scene) -> Steps:
    s.home.post("/region/cordon")
    yield region_reading(s)
    s.home.post("/region/uncordon")
