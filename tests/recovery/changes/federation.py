"""Identifiers, the dictionary, votes, members, and the standby."""

from typing import Any

from api import Reading
from change import Scene, Stage, Steps, change
from world import HOME, THIRD

NEWCOMER = "harbin"


def encode(s: Scene, zone: str, servers: int = 1) -> str:
    """An identifier of home. Each change has a zone of its own, which gives it a key of its own."""
    member = s.home.get(f"/members/{HOME}")
    fields = {
        "enterprise": member["enterprise_codes"][0],
        "industry": "SJ6311",
        "city": member["city"],
        "zone": zone,
        "resource_type": "GC",
        "service_type": "JB",
        "server_type": "GP",
        "cpu_model": "INX8480P",
        "cores": 8,
        "servers": servers,
    }
    return str(s.home.post("/identifiers:encode", fields)["cpi"])


def identifier_reading(s: Scene, cpi: str) -> Reading:
    return s.home.list_reading("/identifiers?filter=zone%5E%3DB", "key", "state", "revision", cpi=cpi)


@change("POST /identifiers")
def register_identifier(s: Scene) -> Steps:
    cpi = encode(s, "B01")
    yield identifier_reading(s, cpi)
    s.home.post("/identifiers", cpi=cpi)


@change("POST /identifiers:register")
def register_identifiers(s: Scene) -> Steps:
    cpi = encode(s, "B02")
    yield identifier_reading(s, cpi)
    s.home.post("/identifiers:register", cpis=[cpi])


@change("PUT /identifiers/{key}")
def revise_identifier(s: Scene) -> Steps:
    path = f"/identifiers/{s.home.post('/identifiers', cpi=encode(s, 'B03'))['key']}"
    yield s.home.reading(path, "cpi", "revision")
    s.home.if_revision(1).put(path, cpi=encode(s, "B03", servers=2))


@change("POST /identifiers/{key}/retire")
def retire_identifier(s: Scene) -> Steps:
    path = f"/identifiers/{s.home.post('/identifiers', cpi=encode(s, 'B04'))['key']}"
    yield s.home.reading(path, "state")
    s.home.if_revision(1).post(f"{path}/retire")


def new_industry(code: str) -> dict[str, str]:
    return {
        "code": code,
        "name": f"Industry {code}",
        "name_zh": code,
        "scheme": "GB/T 4754-2017",
        "valid_from": "2020-01-01",
    }


@change("POST /dictionary/changes")
def add_to_dictionary(s: Scene) -> Steps:
    yield s.home.list_reading("/dictionary?table=industries", code="GI6597")
    s.home.post("/dictionary/changes", changes=[{"table": "industries", "add": new_industry("GI6597")}])


@change("POST /dictionary/releases")
def publish_dictionary(s: Scene) -> Steps:
    yield s.home.list_reading("/dictionary?table=industries", code="GI6598")
    dictionary = s.home.get(f"/dictionary/releases/{s.home.get('/dictionary')['release']}")
    dictionary["release"] += 1
    dictionary["industries"].append(new_industry("GI6598"))
    s.home.post("/dictionary/releases", dictionary)


def votes_reading(s: Scene, **wanted: Any) -> Reading:
    return s.home.list_reading("/proposals", "state", "own_vote", "in_favour", "against", **wanted)


@change("PATCH /policy")
def propose_policy(s: Scene) -> Steps:
    yield s.home.reading("/policy", "proposed")
    s.home.patch("/policy", learners=5)


@change("PATCH /governance/rules")
def propose_rules(s: Scene) -> Steps:
    yield votes_reading(s, reason=s.name)
    s.home.patch("/governance/rules", admission_cap=4, reason=s.name)


@change("POST /proposals/{id}/vote")
def vote_against(s: Scene) -> Steps:
    s.partner.patch("/governance/rules", admission_cap=5, reason=s.name)
    proposals = s.wait("the proposal", lambda: s.home.items("/proposals", reason=s.name))
    yield votes_reading(s, reason=s.name)
    s.home.post(f"/proposals/{proposals[0]['id']}/vote", vote="against")


@change("POST /members/{member}/suspend", regions_min=3)
def propose_suspension(s: Scene) -> Steps:
    yield votes_reading(s, reason=s.name)
    s.home.post(f"/members/{THIRD}/suspend", reason=s.name)


def invitation_reading(s: Scene) -> Reading:
    return s.home.list_reading("/members/invitations", "id", "state", region=s.name)


@change("POST /members/invitations")
def invite_member(s: Scene) -> Steps:
    yield invitation_reading(s)
    s.home.post("/members/invitations", region=s.name)


@change("DELETE /members/invitations/{id}")
def delete_invitation(s: Scene) -> Steps:
    invitation = s.home.post("/members/invitations", region=s.name)
    yield usable_invitations(s)
    s.home.delete(f"/members/invitations/{invitation['id']}")


@change("POST /members/invitations:revoke")
def revoke_invitation(s: Scene) -> Steps:
    invitation = s.home.post("/members/invitations", region=s.name)
    yield usable_invitations(s)
    s.home.post("/members/invitations:revoke", token=invitation["token"])


def usable_invitations(s: Scene) -> Reading:
    """A restore may lose an invitation, but must not bring back one that was revoked."""
    return lambda: [one for one in invitation_reading(s)() if one["state"] != "revoked"]


@change(
    "POST /members/{member}/approve",
    "POST /members/{member}/enterprises",
    "POST /members/{member}/location",
    "POST /members/{member}/suspend",
    "POST /members/{member}/resume",
    "POST /members/{member}/expel",
    stage=Stage.LATE,
)
def admit_and_expel(s: Scene) -> Steps:
    """The newcomer's node never starts. It ends expelled, so that the restore does not wait for it."""
    token = s.world.folder / f"{NEWCOMER}.token"
    token.write_text(s.partner.post("/members/invitations", region=NEWCOMER)["token"])
    newcomer = s.world.member(NEWCOMER, len(s.world.members))
    files = ["--data-dir", str(newcomer.data), "--config", str(newcomer.config)]
    listeners = ["--address", "127.0.0.1", "--http-port", str(newcomer.port), "--port", str(newcomer.port + 1)]
    s.world.spawn(NEWCOMER, "causeway", "setup", "--join", token, "--city", NEWCOMER.title(), *files, *listeners)
    request = s.wait("the request to join", lambda: s.home.items("/members", region=NEWCOMER))[0]["request"]

    member = f"/members/{NEWCOMER}"
    reading = s.home.list_reading("/members", "state", "city", "enterprise_codes", region=NEWCOMER)
    yield reading
    s.home.post(f"{member}/approve", request=request)
    for peer in s.world.peers:
        s.wait_for_state(peer.api, member, "active")

    votes: dict[str, dict[str, Any]] = {
        "enterprises": {"enterprises": ["PHARBIN01"]},
        "location": {"country": "CN", "city": "G210100"},
        "suspend": {},
        "resume": {},
        "expel": {},
    }
    for verb, body in votes.items():
        yield reading
        for voter in reversed(s.world.members):
            voter.api.post(f"{member}/{verb}", body)
