"""Work orders and their templates."""

from change import Scene, Steps, change
from world import GIB

from .objects import new_pool


@change("PUT /order-templates/{pool}/{kind}")
def set_template(s: Scene) -> Steps:
    template = f"/order-templates/{new_pool(s)}/machine"
    yield s.home.reading(template, "settings.instructions")
    s.home.put(template, instructions="label the cables")


@change("DELETE /order-templates/{pool}/{kind}")
def clear_template(s: Scene) -> Steps:
    template = f"/order-templates/{new_pool(s)}/machine"
    s.home.put(template, instructions="label the cables")
    yield s.home.reading(template, "settings.instructions")
    s.home.delete(template)


def open_order(s: Scene) -> str:
    need = {"cpu_milli": 1000, "memory_bytes": GIB, "storage_bytes": 0, "chip_milli": 0}
    request = {"adapter": "manual", "verb": "provision", "pool": new_pool(s), "class": "host", "need": need}
    s.project.post("/operations", request)
    orders = s.wait("the order", lambda: s.home.items(f"/orders?pool={s.name}"))
    return f"/orders/{orders[0]['id']}"


@change("POST /orders/{order}/actions")
def claim_order(s: Scene) -> Steps:
    order = open_order(s)
    yield s.home.reading(order, "state", "assignee")
    s.home.post(f"{order}/actions", action="claim")


@change("PUT /orders/{order}/access")
def deliver_order(s: Scene) -> Steps:
    order = open_order(s)
    s.home.post(f"{order}/actions", action="claim")
    yield s.home.reading(order, "state")
    s.home.put(f"{order}/access", host="127.0.0.1", user="guest", password="secret")


@change("POST /orders/{order}/comments")
def comment_on_order(s: Scene) -> Steps:
    order = open_order(s)
    yield s.home.reading(order, "comments")
    s.home.post(f"{order}/comments", text="the rack is ready")


@change("POST /orders/{order}/attachments")
def attach_to_order(s: Scene) -> Steps:
    order = open_order(s)
    yield s.home.reading(order, "attachments")
    s.home.post(f"{order}/attachments?file_name=plan.txt", b"rack 4")


@change("DELETE /orders/{order}/attachments/{id}")
def remove_attachment(s: Scene) -> Steps:
    order = open_order(s)
    s.home.post(f"{order}/attachments?file_name=plan.txt", b"rack 4")
    (attachment,) = s.home.get(order)["attachments"]
    yield s.home.reading(order, "attachments")
    s.home.delete(f"{order}/attachments/{attachment['id']}")
