"""Checks that every write in the OpenAPI document is made by a change, or is exempt for a stated reason."""

import re
from collections import Counter
from enum import Enum

from api import Api, Write
from change import CHANGES


class Reason(Enum):
    QUERY = "computes a response, and stores no decision"
    PROBE = "tests or polls something now"
    UPKEEP = "maintains this copy of the data, and decides nothing about an object"
    TRANSIENT = "has an effect that a plain restart or the run's end removes too"
    LOGIN = "issues a credential, which its user requests again"
    ENDS_NODE = "ends or replaces the node that a backup is of, or votes to replace the registry"
    STANDBY = "concerns a pair of nodes, which no backup has: a restored node has no standby and no token for one"
    RELEASE = "needs an earlier restore; the trial without the escrow calls it"
    SUCCESSION = "needs a member that was lost without a backup, and is repeated after a restore"
    NEEDS_PLATFORM = "needs a real platform, and stores a plugin's registration, as `POST /adapters` does"


EXEMPT: dict[Reason, list[str]] = {
    Reason.QUERY: [
        "POST /artifacts:missing",
        "POST /bookings/{booking}/extend:quote",
        "POST /bookings:estimate",
        "POST /bookings:quote",
        "POST /datasets/{dataset}/copy:quote",
        "POST /datasets/{dataset}/versions:estimate",
        "POST /identifiers:decode",
        "POST /identifiers:encode",
        "POST /identifiers:resolve",
        "POST /machines/{machine}/resize:quote",
        "POST /machines/{machine}/start:quote",
        "POST /machines:quote",
        "POST /operations:quote",
        "POST /credit/probes:quote",
        "POST /plans",
        "POST /project-invitations:inspect",
        "POST /pseudonyms/{guest}/resolve",
        "POST /scheduling-policy:preview",
        "POST /services/{service}/restart:quote",
        "POST /services/{service}/rollback:quote",
        "POST /services/{service}/scale:quote",
        "POST /services:estimate",
        "POST /services:parse",
        "POST /services:quote",
        "POST /tasks/{id}/extend:quote",
        "POST /tasks/{id}/retry:quote",
        "POST /tasks:estimate",
        "POST /tasks:quote",
        "POST /tasks:validate",
        "POST /volumes/{volume}/resize:quote",
        "POST /volumes/{volume}/snapshot-settings:quote",
        "POST /volumes/{volume}/snapshots:estimate",
        "POST /volumes:estimate",
        "POST /volumes:quote",
        "POST /workspaces/{workspace}/extend:quote",
        "POST /workspaces/{workspace}/start:quote",
        "POST /workspaces:estimate",
        "POST /workspaces:quote",
    ],
    Reason.PROBE: [
        "POST /adapters/{adapter}/test",
        "POST /alerts:test",
        "POST /callbacks/{adapter}",
        "POST /hosts/{host}/check",
        "POST /mail:test",
        "POST /members/{member}/test",
        "POST /notifications:test",
        "POST /operations/{id}/look",
        "POST /paths/check",
    ],
    Reason.UPKEEP: [
        "POST /checkpoints",
        "POST /clock/confirm",
        "POST /datasets/{dataset}/fetch",
        "POST /registry/snapshots",
        "POST /storage/claim",
        "POST /storage/empty",
        "POST /storage/verify",
    ],
    Reason.TRANSIENT: [
        "DELETE /adapters/{adapter}/addition",
        "POST /adapters/{adapter}/reset",
        "POST /pools/{pool}/signal",
        "POST /tasks/{id}/apps",
    ],
    Reason.LOGIN: [
        "POST /login-links",
        "POST /sessions:redeem",
        "POST /sso/device",
        "POST /sso/device:poll",
        "POST /tasks/{id}/ticket",
    ],
    Reason.ENDS_NODE: [
        "POST /keys:rotate",
        "POST /members/{member}/recover",
        "POST /region/leave",
        "POST /standby:promote",
    ],
    Reason.STANDBY: ["DELETE /standby", "POST /standby:invite"],
    Reason.RELEASE: ["DELETE /restore/holds/{project}"],
    Reason.SUCCESSION: ["POST /dataset-cache/guests/{region}/hand-over", "POST /datasets:recover"],
    Reason.NEEDS_PLATFORM: ["POST /adapters/{adapter}/addition"],
}


def is_call_of(write: Write, route: str) -> bool:
    pattern = "[^/]+".join(re.escape(part) for part in re.split(r"\{\w+\}", route))
    return re.fullmatch(pattern, f"{write.method} {write.path}") is not None


def check_completeness(api: Api) -> list[str]:
    documented = {
        f"{method.upper()} {path.removeprefix('/v1')}"
        for path, operations in api.get("/openapi.json")["paths"].items()
        for method in operations
        if method in ("post", "put", "patch", "delete")
    }
    made = {route for change in CHANGES for route in change.routes}
    exempt = {route for routes in EXEMPT.values() for route in routes}
    names = Counter(change.name for change in CHANGES)

    reasons = ", ".join(f"{len(routes)} {reason.name.lower()}" for reason, routes in EXEMPT.items())
    print(f"{len(documented)} routes write: {len(CHANGES)} changes make {len(made)}; exempt are {reasons}")

    advice = "add a change to tests/recovery/changes or, if it stores no decision, a reason to routes.py"
    return [
        *(f"no change makes {route}: {advice}" for route in sorted(documented - made - exempt)),
        *(f"{route} is not in the OpenAPI document" for route in sorted((made | exempt) - documented)),
        *(f"{route} is both made and exempt" for route in sorted(made & exempt)),
        *(f"{count} changes are named {name}" for name, count in names.items() if count > 1),
    ]
