"""Projects, users, rights, credentials, secrets and alerts."""

from typing import Any

from api import Api, ApiFailure, together
from change import Scene, Steps, change
from shell import Failure

from .objects import PASSWORD, fake_task, new_user


@change("POST /projects")
def create_project(s: Scene) -> Steps:
    yield s.home.reading(f"/projects/{s.name}")
    s.home.post("/projects", name=s.name)


@change("DELETE /projects/{project}")
def delete_project(s: Scene) -> Steps:
    yield s.project.reading(f"/projects/{s.name}")
    s.home.delete(f"/projects/{s.name}")


@change("PUT /projects/{project}/policy")
def restrict_project(s: Scene) -> Steps:
    yield s.project.reading(f"/projects/{s.name}/policy", "policy")
    s.home.put(f"/projects/{s.name}/policy", areas=["CN"])


@change("DELETE /projects/{project}/policy")
def delete_policy(s: Scene) -> Steps:
    s.project.put(f"/projects/{s.name}/policy", areas=["CN"])
    yield s.home.reading(f"/projects/{s.name}/policy", "policy")
    s.home.delete(f"/projects/{s.name}/policy")


@change("POST /users")
def create_user(s: Scene) -> Steps:
    yield s.home.reading(f"/users/{s.name}")
    s.home.post("/users", name=s.name)


@change("PATCH /users/{user}")
def disable_user(s: Scene) -> Steps:
    user = new_user(s, s.home, "viewer")
    yield together(s.home.reading(f"/users/{s.name}"), s.home.accepts(str(user.token)))
    s.home.patch(f"/users/{s.name}", disabled=True)


@change("DELETE /users/{user}")
def delete_user(s: Scene) -> Steps:
    user = new_user(s, s.home, "viewer")
    yield together(s.home.reading(f"/users/{s.name}"), s.home.accepts(str(user.token)))
    s.home.delete(f"/users/{s.name}")


def log_in(s: Scene) -> str:
    return str(s.home.with_token(None).post("/sessions", user=s.name, password=PASSWORD)["token"])


@change("PUT /users/{user}/password")
def set_password(s: Scene) -> Steps:
    s.home.post("/users", name=s.name)
    yield s.home.reading(f"/users/{s.name}", "has_password")
    s.home.put(f"/users/{s.name}/password", password=PASSWORD)


@change("POST /sessions")
def create_session(s: Scene) -> Steps:
    s.home.post("/users", name=s.name, password=PASSWORD)
    yield s.home.list_reading(f"/tokens?user={s.name}", "id", "state")
    log_in(s)


@change("DELETE /sessions/current")
def log_out(s: Scene) -> Steps:
    s.home.post("/users", name=s.name, password=PASSWORD)
    session = log_in(s)
    yield s.home.accepts(session)
    s.home.with_token(session).delete("/sessions/current")


@change("POST /tokens")
def create_token(s: Scene) -> Steps:
    s.home.post("/users", name=s.name)
    yield s.home.list_reading(f"/tokens?user={s.name}", "id", "state")
    s.home.post("/tokens", user=s.name)


@change("DELETE /tokens/{id}")
def delete_token(s: Scene) -> Steps:
    user = new_user(s, s.home, "viewer")
    (token,) = s.home.items(f"/tokens?user={s.name}")
    yield s.home.accepts(str(user.token))
    s.home.delete(f"/tokens/{token['id']}")


@change("POST /tokens:revoke")
def revoke_token(s: Scene) -> Steps:
    user = new_user(s, s.home, "viewer")
    yield s.home.accepts(str(user.token))
    s.home.post("/tokens:revoke", token=user.token)


@change("POST /groups")
def create_group(s: Scene) -> Steps:
    yield s.home.reading(f"/groups/{s.name}")
    s.home.post("/groups", name=s.name)


@change("DELETE /groups/{group}")
def delete_group(s: Scene) -> Steps:
    s.home.post("/groups", name=s.name)
    yield s.home.reading(f"/groups/{s.name}")
    s.home.delete(f"/groups/{s.name}")


@change("PUT /groups/{group}/members/{user}")
def add_to_group(s: Scene) -> Steps:
    s.home.post("/groups", name=s.name)
    s.home.post("/users", name=s.name)
    yield s.home.reading(f"/groups/{s.name}")
    s.home.put(f"/groups/{s.name}/members/{s.name}")


@change("DELETE /groups/{group}/members/{user}")
def remove_from_group(s: Scene) -> Steps:
    s.home.post("/groups", name=s.name)
    s.home.post("/users", name=s.name)
    s.home.put(f"/groups/{s.name}/members/{s.name}")
    yield s.home.reading(f"/groups/{s.name}")
    s.home.delete(f"/groups/{s.name}/members/{s.name}")


@change("POST /roles")
def create_role(s: Scene) -> Steps:
    yield s.home.reading(f"/roles/{s.name}")
    s.home.post("/roles", name=s.name, permissions=["view"])


@change("PATCH /roles/{role}")
def narrow_role(s: Scene) -> Steps:
    s.home.post("/roles", name=s.name, permissions=["view", "logs"])
    yield s.home.reading(f"/roles/{s.name}")
    s.home.patch(f"/roles/{s.name}", permissions=["view"])


@change("DELETE /roles/{role}")
def delete_role(s: Scene) -> Steps:
    s.home.post("/roles", name=s.name, permissions=["view"])
    yield s.home.reading(f"/roles/{s.name}")
    s.home.delete(f"/roles/{s.name}")


@change("POST /grants")
def grant_role(s: Scene) -> Steps:
    s.home.post("/users", name=s.name)
    yield s.home.list_reading(f"/grants?user={s.name}")
    s.home.post("/grants", user=s.name, role="viewer")


@change("DELETE /grants/{id}")
def revoke_grant(s: Scene) -> Steps:
    user = new_user(s, s.home, "viewer")
    (grant,) = s.home.items(f"/grants?user={s.name}")
    yield s.home.accepts(str(user.token))
    s.home.delete(f"/grants/{grant['id']}")


@change("POST /project-invitations")
def invite_to_project(s: Scene) -> Steps:
    yield s.project.list_reading(f"/project-invitations?project={s.name}")
    s.home.post("/project-invitations", project=s.name)


@change("DELETE /project-invitations/{id}")
def revoke_project_invitation(s: Scene) -> Steps:
    s.project.post("/project-invitations", project=s.name)
    (invitation,) = s.home.items(f"/project-invitations?project={s.name}")
    yield s.home.list_reading(f"/project-invitations?project={s.name}")
    s.home.delete(f"/project-invitations/{invitation['id']}")


@change("POST /project-invitations:accept")
def accept_invitation(s: Scene) -> Steps:
    code = s.project.post("/project-invitations", project=s.name)["code"]
    s.home.post("/users", name=s.name, password=PASSWORD)
    session = log_in(s)
    yield together(s.home.list_reading(f"/project-invitations?project={s.name}"), s.home.accepts(session))
    s.home.with_token(session).post("/project-invitations:accept", code=code)


@change("POST /project-invitations:register")
def register_by_invitation(s: Scene) -> Steps:
    code = s.project.post("/project-invitations", project=s.name)["code"]
    yield together(s.home.list_reading(f"/project-invitations?project={s.name}"), s.home.reading(f"/users/{s.name}"))
    s.home.with_token(None).post("/project-invitations:register", code=code, user=s.name, password=PASSWORD)


@change("PUT /secrets/{secret}")
def store_secret(s: Scene) -> Steps:
    yield s.project.list_reading("/secrets")
    s.project.put("/secrets/KEY", value="secret")


@change("DELETE /secrets/{secret}")
def delete_secret(s: Scene) -> Steps:
    s.project.put("/secrets/KEY", value="secret")
    yield s.project.list_reading("/secrets")
    s.project.delete("/secrets/KEY")


def request_approval(s: Scene) -> tuple[Api, str]:
    """Submits a task that needs approval. Returns its submitter, and the approval's path."""
    s.project.put(f"/approval-thresholds/{s.name}/CNY", above_micro=1)
    user = new_user(s, s.project, "submitter", s.name)
    try:
        user.post("/tasks", fake_task(s, 0))
    except ApiFailure:
        for approval in s.home.items(f"/approvals?project={s.name}"):
            return user, f"/approvals/{approval['id']}"
        raise
    raise Failure("a task above the threshold was accepted without approval")


@change("POST /approvals/{approval}/approve")
def approve_request(s: Scene) -> Steps:
    _, approval = request_approval(s)
    yield s.home.reading(approval, "state", "decided_by")
    s.home.post(f"{approval}/approve")


@change("POST /approvals/{approval}/reject")
def take_back_approval(s: Scene) -> Steps:
    _, approval = request_approval(s)
    s.home.post(f"{approval}/approve")
    yield s.home.reading(approval, "state")
    s.home.post(f"{approval}/reject")


@change("POST /tasks")
def use_up_approval(s: Scene) -> Steps:
    user, approval = request_approval(s)
    s.home.post(f"{approval}/approve")
    yield s.home.reading(approval, "state")
    user.post("/tasks", fake_task(s, 0))


def raise_alert(s: Scene) -> Any:
    request_approval(s)
    return s.wait("an alert", lambda: s.home.items("/alerts?kind=approval_requested", project=s.name))[0]


@change("POST /alerts/{id}/acknowledge")
def acknowledge_alert(s: Scene) -> Steps:
    alert = raise_alert(s)
    yield s.home.list_reading("/alerts?state=open", "kind", project=s.name)
    s.home.post(f"/alerts/{alert['id']}/acknowledge")


@change("DELETE /alerts/{id}")
def delete_alert(s: Scene) -> Steps:
    alert = raise_alert(s)
    yield s.home.list_reading("/alerts?state=open", "kind", project=s.name)
    s.home.delete(f"/alerts/{alert['id']}")
