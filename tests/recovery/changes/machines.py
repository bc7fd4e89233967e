"""Machines that home rents or provides, and bookings that it buys or sells."""

from typing import Any

from api import Api, Reading, together
from change import Scene, Steps, change
from world import CLOUD, FAKE, GIB, HOME, PARTNER

from .objects import YUAN, time_in

BOOKING = ("state", "terms.until", "cancelled.by", "cancelled.fee_micro")


def rent(s: Scene, api: Api, region: str = PARTNER) -> str:
    api.post("/machines", name=s.name, region=region, pool=CLOUD, cpu_milli=1000, memory_bytes=GIB, storage_bytes=GIB)
    path = f"/machines/{s.name}"
    s.wait_for_state(api, path, "ready")
    return path


def machine_reading(s: Scene) -> Reading:
    return s.project.list_reading("/machines", "id", "state", "size")


@change("POST /machines")
def rent_machine(s: Scene) -> Steps:
    yield machine_reading(s)
    rent(s, s.project)


@change("PATCH /machines/{machine}")
def resize_machine(s: Scene) -> Steps:
    machine = rent(s, s.project)
    yield machine_reading(s)
    s.project.patch(machine, cpu_milli=2000)


@change("POST /machines/{machine}/stop")
def stop_machine(s: Scene) -> Steps:
    machine = rent(s, s.project)
    yield machine_reading(s)
    s.project.post(f"{machine}/stop")


@change("POST /machines/{machine}/start", "POST /machines/{machine}/restart")
def start_machine(s: Scene) -> Steps:
    machine = rent(s, s.project)
    s.project.post(f"{machine}/stop")
    s.wait_for_state(s.project, machine, "stopped")
    yield machine_reading(s)
    s.project.post(f"{machine}/start")
    s.wait_for_state(s.project, machine, "ready")
    s.project.post(f"{machine}/restart")


@change("DELETE /machines/{machine}")
def delete_machine(s: Scene) -> Steps:
    machine = rent(s, s.project)
    yield machine_reading(s)
    s.project.delete(machine)


def host_machine(s: Scene) -> tuple[str, Reading]:
    machine = s.partner.get(rent(s, s.partner, HOME))["id"]
    tenant = s.partner.list_reading("/machines", "state", id=machine)
    return f"/hosted-machines/{machine}", together(s.home.list_reading("/hosted-machines", "state", id=machine), tenant)


@change("POST /hosted-machines/{id}/stop")
def stop_hosted_machine(s: Scene) -> Steps:
    machine, reading = host_machine(s)
    yield reading
    s.home.post(f"{machine}/stop")


@change("DELETE /hosted-machines/{id}")
def delete_hosted_machine(s: Scene) -> Steps:
    machine, reading = host_machine(s)
    yield reading
    s.home.delete(machine)


@change("POST /operations")
def provision_directly(s: Scene) -> Steps:
    yield s.project.list_reading("/operations", "verb", "state", "resource", project=s.name)
    need = {"cpu_milli": 1000, "memory_bytes": GIB, "storage_bytes": 0, "chip_milli": 0}
    s.project.post("/operations", {"adapter": CLOUD, "verb": "provision", "pool": CLOUD, "class": "host", "need": need})


def book(s: Scene, api: Api, region: str = PARTNER) -> str:
    order: dict[str, Any] = {"name": s.name, "region": region, "pool": FAKE, "class": "host", "servers": 1}
    terms = {"from": time_in(hours=50), "duration_s": 3600, "currency": "CNY", "price_hour_micro_max": 10_000 * YUAN}
    return f"/bookings/{api.post('/bookings', order | terms)['id']}"


@change("POST /bookings")
def buy_booking(s: Scene) -> Steps:
    yield s.project.list_reading("/bookings", *BOOKING, name=s.name)
    book(s, s.project)


@change("POST /bookings/{booking}/extend")
def extend_booking(s: Scene) -> Steps:
    booking = book(s, s.project)
    yield s.project.reading(booking, *BOOKING)
    s.project.post(f"{booking}/extend", until=time_in(hours=54))


@change("POST /bookings/{booking}/cancel")
def cancel_bought_booking(s: Scene) -> Steps:
    booking = book(s, s.project)
    yield s.project.reading(booking, *BOOKING)
    s.project.post(f"{booking}/cancel")


@change("POST /bookings/{booking}/cancel")
def cancel_sold_booking(s: Scene) -> Steps:
    booking = book(s, s.partner, HOME)
    yield s.home.reading(booking, *BOOKING)
    s.home.post(f"{booking}/cancel")
