"""Limits, balances, tariffs, receipts, credit notes, payments, statements and credit scores."""

from typing import Any

from api import Api, Reading, together
from change import Scene, Stage, Steps, change
from world import FAKE, GIB, HOME, PARTNER

from .objects import YUAN, bought_receipt, confirmed_receipt, fake_task, new_pool, sold_receipt, submit, time_in

# More than the trial spends, so that no other change is stopped.
PLENTY = 10_000_000 * YUAN

QUOTA = ("cpu_milli.limit", "weight")
ACCOUNT = ("balance_micro", "credit_limit_micro", "vouchers_micro")
VOUCHER = ("amount_micro", "state", "expires_at")


@change("PUT /budgets/{project}/{currency}/{span}")
def set_budget(s: Scene) -> Steps:
    yield s.project.reading(f"/budgets/{s.name}/CNY/total", "limit_micro", "hard", "spent_micro")
    s.home.put(f"/budgets/{s.name}/CNY/total", limit_micro=PLENTY, hard=True)
    bought_receipt(s)


@change("DELETE /budgets/{project}/{currency}/{span}")
def delete_budget(s: Scene) -> Steps:
    s.project.put(f"/budgets/{s.name}/CNY/month", limit_micro=YUAN, hard=True)
    yield s.home.reading(f"/budgets/{s.name}/CNY/month", "limit_micro")
    s.home.delete(f"/budgets/{s.name}/CNY/month")


@change("PUT /approval-thresholds/{project}/{currency}")
def set_threshold(s: Scene) -> Steps:
    yield s.project.list_reading(f"/approval-thresholds?project={s.name}")
    s.home.put(f"/approval-thresholds/{s.name}/CNY", above_micro=YUAN)


@change("DELETE /approval-thresholds/{project}/{currency}")
def delete_threshold(s: Scene) -> Steps:
    s.project.put(f"/approval-thresholds/{s.name}/CNY", above_micro=YUAN)
    yield s.home.list_reading(f"/approval-thresholds?project={s.name}")
    s.home.delete(f"/approval-thresholds/{s.name}/CNY")


@change("PATCH /quotas/projects/{project}")
def limit_project(s: Scene) -> Steps:
    yield s.project.reading(f"/quotas/projects/{s.name}", *QUOTA)
    s.home.patch(f"/quotas/projects/{s.name}", cpu_milli=1000)


@change("DELETE /quotas/projects/{project}")
def delete_project_quota(s: Scene) -> Steps:
    s.project.patch(f"/quotas/projects/{s.name}", cpu_milli=1000)
    yield s.home.reading(f"/quotas/projects/{s.name}", *QUOTA)
    s.home.delete(f"/quotas/projects/{s.name}")


@change("PATCH /quotas/partners/{member}")
def limit_partner(s: Scene) -> Steps:
    yield s.home.reading(f"/quotas/partners/{PARTNER}", *QUOTA)
    s.home.patch(f"/quotas/partners/{PARTNER}", cpu_milli=9_000_000)


@change("DELETE /quotas/partners/{member}")
def delete_partner_quota(s: Scene) -> Steps:
    s.home.patch(f"/quotas/partners/{PARTNER}", weight=7)
    yield s.home.reading(f"/quotas/partners/{PARTNER}", *QUOTA)
    s.home.delete(f"/quotas/partners/{PARTNER}")


@change("PUT /volume-quotas/projects/{project}")
def limit_project_volumes(s: Scene) -> Steps:
    yield s.project.list_reading("/volume-quotas", "limit_bytes", name=s.name)
    s.home.put(f"/volume-quotas/projects/{s.name}", limit_bytes=GIB)


@change("PUT /volume-quotas/partners/{region}")
def limit_partner_volumes(s: Scene) -> Steps:
    yield s.home.list_reading("/volume-quotas", "limit_bytes", name=PARTNER)
    s.home.put(f"/volume-quotas/partners/{PARTNER}", limit_bytes=77 * GIB)


@change("POST /prepaid:top-up")
def top_up_and_spend(s: Scene) -> Steps:
    yield s.project.list_reading(f"/prepaid?project={s.name}", *ACCOUNT)
    s.home.post("/prepaid:top-up", project=s.name, currency="CNY", amount_micro=PLENTY, reference=s.name)
    bought_receipt(s)


@change("POST /prepaid:top-up")
def top_up_partner(s: Scene) -> Steps:
    # Its account in another currency than the pools', which other changes do not spend.
    yield s.home.list_reading(f"/prepaid?partner={PARTNER}", *ACCOUNT, currency="EUR")
    s.home.post("/prepaid:top-up", partner=PARTNER, currency="EUR", amount_micro=PLENTY, reference=s.name)


@change("POST /prepaid:limit")
def set_credit_limit(s: Scene) -> Steps:
    yield s.project.list_reading(f"/prepaid?project={s.name}", *ACCOUNT)
    s.home.post("/prepaid:limit", project=s.name, currency="CNY", credit_limit_micro=YUAN)


def issue_voucher(s: Scene, **holder: str) -> None:
    expires = time_in(days=30)
    s.home.post("/vouchers", id=s.name, issuer="city", currency="CNY", amount_micro=PLENTY, expires=expires, **holder)


@change("POST /vouchers")
def grant_and_use_voucher(s: Scene) -> Steps:
    yield s.project.list_reading("/vouchers", *VOUCHER, "left_micro", id=s.name)
    issue_voucher(s, project=s.name)
    bought_receipt(s)


@change("POST /vouchers/{voucher}/revoke")
def revoke_voucher(s: Scene) -> Steps:
    reading = s.project.list_reading("/vouchers", *VOUCHER, id=s.name)
    issue_voucher(s, project=s.name)
    yield reading
    s.home.post(f"/vouchers/{s.name}/revoke")


def put_tariff(s: Scene) -> None:
    head = f'name = "{s.name}"\npool = "{s.name}"\ncurrency = "CNY"\ntime_zone = "UTC"\nfirst_day = 2020-01-01\n'
    s.home.put(f"/tariffs/{s.name}", text=f"{head}[price]\ncpu_core_hour = 200\nmemory_gib_hour = 0\nchip_hour = 0\n")


def tariff_reading(s: Scene) -> Reading:
    pool = s.home.list_reading("/pools?own=true", "cpu_core_hour_micro", "has_tariff", "unpriced", name=s.name)
    return together(s.home.reading(f"/tariffs/{s.name}"), pool)


@change("PUT /tariffs/{tariff}")
def set_tariff(s: Scene) -> Steps:
    new_pool(s)
    yield tariff_reading(s)
    put_tariff(s)


@change("DELETE /tariffs/{tariff}")
def delete_tariff(s: Scene) -> Steps:
    new_pool(s)
    put_tariff(s)
    yield tariff_reading(s)
    s.home.delete(f"/tariffs/{s.name}")


def receipt_path(receipt: Any) -> str:
    return f"/receipts/{receipt['id']}"


@change("POST /receipts/{receipt}/correct")
def correct_receipt(s: Scene) -> Steps:
    receipt = receipt_path(sold_receipt(s))
    yield s.home.reading(receipt, "state", "amount_micro", "agreed_micro")
    s.home.post(f"{receipt}/correct", amount_micro=1, currency="CNY", note="a slow server")


@change("POST /receipts/{receipt}/approve")
def approve_receipt(s: Scene) -> Steps:
    receipt = receipt_path(bought_receipt(s))
    s.partner.post(f"{receipt}/correct", amount_micro=5 * YUAN, currency="CNY", note="a meter was wrong")
    s.wait_for_state(s.home, receipt, "disputed")
    yield s.home.reading(receipt, "state", "amount_micro", "agreed_micro")
    s.home.post(f"{receipt}/approve", amount_micro=5 * YUAN, currency="CNY")


def notes_of(s: Scene, receipt: Any) -> Reading:
    return s.home.list_reading(f"/credit-notes?task={receipt['task']}", "state", "amount_micro")


def request_note(s: Scene, buyer: Api, receipt: Any) -> str:
    """Returns the note's path, once both regions have it."""
    buyer.post(f"{receipt_path(receipt)}/dispute", note="a faulty chip")
    for api in (s.partner, s.home):
        notes = wait_for_notes(s, api, receipt)
    return f"/credit-notes/{notes[0]['id']}"


def wait_for_notes(s: Scene, api: Api, receipt: Any) -> Any:
    return s.wait("a credit note", lambda: api.items(f"/credit-notes?task={receipt['task']}"))


@change("POST /receipts/{receipt}/dispute")
def dispute_receipt(s: Scene) -> Steps:
    receipt = bought_receipt(s)
    yield notes_of(s, receipt)
    request_note(s, s.home, receipt)


@change("POST /credit-notes/{note}/withdraw")
def withdraw_credit_note(s: Scene) -> Steps:
    receipt = bought_receipt(s)
    note = request_note(s, s.home, receipt)
    yield notes_of(s, receipt)
    s.home.post(f"{note}/withdraw")


@change("POST /credit-notes/{note}/approve")
def approve_credit_note(s: Scene) -> Steps:
    receipt = sold_receipt(s)
    note = request_note(s, s.partner, receipt)
    yield notes_of(s, receipt)
    s.home.post(f"{note}/approve", amount_micro=10)


@change("POST /credit-notes/{note}/reject")
def reject_credit_note(s: Scene) -> Steps:
    receipt = sold_receipt(s)
    note = request_note(s, s.partner, receipt)
    yield notes_of(s, receipt)
    s.home.post(f"{note}/reject", note="the chip was sound")


@change("POST /credit-notes")
def credit_incident(s: Scene) -> Steps:
    span = {"from": time_in(seconds=-1)}
    receipt = confirmed_receipt(s, s.partner, HOME, new_pool(s, "fake"))
    yield notes_of(s, receipt)
    s.home.post("/credit-notes", span | {"until": time_in(), "pool": s.name, "note": "an outage", "whole_runs": True})


def payment_reading(s: Scene) -> Reading:
    return s.home.list_reading("/payments", "state", "amount_micro", reference=s.name)


def claim_payment(s: Scene) -> None:
    # Only regions that have traded can record a payment.
    sold_receipt(s)
    s.partner.post("/payments", direction="sent", partner=HOME, currency="CNY", amount_micro=YUAN, reference=s.name)
    s.wait("the claim", payment_reading(s))


@change("POST /payments")
def record_sent_payment(s: Scene) -> Steps:
    bought_receipt(s)
    yield payment_reading(s)
    s.home.post("/payments", direction="sent", partner=PARTNER, currency="CNY", amount_micro=YUAN, reference=s.name)


@change("POST /payments:confirm")
def confirm_payment(s: Scene) -> Steps:
    claim_payment(s)
    yield payment_reading(s)
    s.home.post("/payments:confirm", payer=PARTNER, reference=s.name)


@change("POST /payments:reject")
def reject_payment(s: Scene) -> Steps:
    claim_payment(s)
    yield payment_reading(s)
    s.home.post("/payments:reject", payer=PARTNER, reference=s.name)


@change("POST /statements:close", stage=Stage.LATE)
def close_month(s: Scene) -> Steps:
    sold_receipt(s)
    period = s.home.items("/statements", provider=HOME)[0]["period"]
    yield s.home.list_reading("/statements", "state", "terms.issued_at", provider=HOME, buyer=PARTNER, period=period)
    s.home.post("/statements:close", period=period)


@change("POST /statements/{statement}/approve", stage=Stage.LATE)
def approve_statement(s: Scene) -> Steps:
    bought_receipt(s)
    statement = s.home.items("/statements", provider=PARTNER)[0]
    path = f"/statements/{statement['id']}"
    s.partner.post("/statements:close", period=statement["period"])
    disputed = s.wait_for_state(s.home, path, "disputed")
    yield s.home.reading(path, "state")
    s.home.post(f"{path}/approve", issued_at=disputed["terms"]["issued_at"])


@change("POST /credit/probes")
def start_probe(s: Scene) -> Steps:
    yield s.home.list_reading(f"/credit/probes?subject={PARTNER}", "id")
    s.home.post("/credit/probes", subject=PARTNER, pool=FAKE)


def file_appeal(s: Scene, entry: int) -> Any:
    return s.home.post("/credit/appeals", subject=PARTNER, entry=entry, reason=s.name)


@change("POST /credit/appeals", "POST /credit/appeals/{appeal}/decision")
def decide_appeal(s: Scene) -> Steps:
    # The partner evicts a run of home, which is an entry against it.
    task = submit(s, s.project, fake_task(s, 600_000, retry={"max_attempts": 1}), "running")
    s.partner.post(f"/guests/{task.removeprefix('/tasks/')}/evict")
    history = f"/credit/scores/{PARTNER}/history"
    entry = s.wait("an adverse entry", lambda: s.home.items(history, kind="award_dropped"))[0]["number"]
    s.project.post(f"{task}/cancel")

    reading = s.home.list_reading("/credit/appeals", "state", reason=s.name)
    yield reading
    appeal = file_appeal(s, entry)
    yield reading
    s.home.post(f"/credit/appeals/{appeal['id']}/decision", uphold=True)
