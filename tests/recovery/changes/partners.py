"""The partners that home sponsors. They supply pools, and are not members of the federation."""

import zlib

from change import Scene, Steps, change
from losses import Loss

from .objects import YUAN, time_in


def apply(s: Scene) -> str:
    enterprise = f"P{zlib.crc32(s.name.encode()):08X}"
    contacts = [{"name": "Sales", "email": "sales@example.com"}]
    s.home.post("/partners", name=s.name, legal_name=s.name, enterprise=enterprise, contacts=contacts)
    return f"/partners/{s.name}"


def upload_licence(s: Scene, partner: str) -> None:
    s.home.post(f"{partner}/documents?kind=business-licence&valid_until={time_in(days=400)[:10]}", b"a licence")


def approved_partner(s: Scene) -> str:
    partner = apply(s)
    upload_licence(s, partner)
    s.home.post(f"{partner}/decisions", action="approve", revision=s.home.get(partner)["revision"])
    return partner


@change("POST /partners")
def apply_as_partner(s: Scene) -> Steps:
    yield s.home.reading(f"/partners/{s.name}")
    apply(s)


@change("PATCH /partners/{partner}")
def require_review(s: Scene) -> Steps:
    partner = apply(s)
    yield s.home.reading(partner)
    s.home.patch(partner, review_required=True, revision=s.home.get(partner)["revision"])


@change("POST /partners/{partner}/decisions")
def suspend_partner(s: Scene) -> Steps:
    partner = approved_partner(s)
    yield s.home.reading(partner)
    s.home.post(f"{partner}/decisions", action="suspend", reason="an expired licence")


@change("POST /partners/{partner}/documents", loss=Loss.PARTNER_DOCUMENTS)
def upload_document(s: Scene) -> Steps:
    partner = apply(s)
    yield s.home.reading(f"{partner}/documents/1")
    upload_licence(s, partner)


@change("DELETE /partners/{partner}/documents/{id}")
def remove_document(s: Scene) -> Steps:
    partner = apply(s)
    upload_licence(s, partner)
    yield s.home.reading(f"{partner}/documents/1")
    s.home.delete(f"{partner}/documents/1")


@change("POST /partners/{partner}/margins")
def set_margin(s: Scene) -> Steps:
    partner = approved_partner(s)
    yield s.home.list_reading(f"{partner}/margins")
    s.home.post(f"{partner}/margins", percent_micro=15_000_000)


@change("POST /partners/{partner}/payouts")
def record_payout(s: Scene) -> Steps:
    partner = approved_partner(s)
    yield s.home.list_reading(f"{partner}/payouts")
    s.home.post(f"{partner}/payouts", amount_micro=YUAN, currency="CNY", reference=s.name, advance=True)
