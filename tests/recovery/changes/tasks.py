"""Tasks and sweeps of home, and the guests that it runs for the partner."""

from api import Api, Reading, together
from change import Scene, Steps, change
from world import HOME, LOCAL, PARTNER

from .objects import HOUR_MS, YUAN, fake_task, new_user, placement, real_task, submit

OUTPUT = [{"path": "out.txt"}]
WRITE = "echo $CAUSEWAY_TASK_ID >out.txt"


def task_reading(s: Scene) -> Reading:
    """The project's tasks, and how often they have started."""
    tasks = s.project.list_reading(f"/tasks?project={s.name}", "id", "state", "array.states")
    return together(tasks, lambda: s.world.markers.starts(s.name))


@change("POST /tasks")
def run_task(s: Scene) -> Steps:
    yield task_reading(s)
    submit(s, s.project, real_task(s), "succeeded")


@change("POST /tasks")
def run_task_at_home(s: Scene) -> Steps:
    yield task_reading(s)
    submit(s, s.project, real_task(s, region=HOME), "succeeded")


@change("POST /tasks")
def start_long_task(s: Scene) -> Steps:
    yield task_reading(s)
    submit(s, s.project, real_task(s, "sleep 3000"), "running")


@change("POST /tasks")
def run_sweep(s: Scene) -> Steps:
    yield task_reading(s)
    submit(s, s.project, real_task(s, array={"indices": "0-3"}), "succeeded")


@change("POST /tasks/{id}/cancel")
def finish_sweep(s: Scene) -> Steps:
    """The sweep waits for another task, so a backup can have it before any element has run."""
    gate = submit(s, s.project, real_task(s, name="gate", command=["sleep", "3000"]), "running")
    sweep = submit(s, s.project, real_task(s, array={"indices": "0-3"}, after_any=[gate.removeprefix("/tasks/")]))
    yield task_reading(s)
    s.project.post(f"{gate}/cancel")
    s.wait_for_state(s.project, sweep, "succeeded")


@change("POST /tasks/{id}/cancel")
def cancel_sweep(s: Scene) -> Steps:
    sweep = submit(s, s.project, real_task(s, "sleep 3000", array={"indices": "0-5", "concurrency": 1}))
    s.wait("the first element", lambda: s.world.markers.starts(s.name))
    yield task_reading(s)
    s.project.post(f"{sweep}/cancel")


@change("POST /tasks/{id}/cancel")
def cancel_running_task(s: Scene) -> Steps:
    task = submit(s, s.project, real_task(s, "sleep 3000"), "running")
    yield task_reading(s)
    s.project.post(f"{task}/cancel")


@change("POST /tasks/{id}/cancel")
def cancel_later_task(s: Scene) -> Steps:
    gate = submit(s, s.project, real_task(s, name="gate", command=["sleep", "3000"]), "running")
    task = submit(s, s.project, real_task(s, after_any=[gate.removeprefix("/tasks/")]))
    yield task_reading(s)
    s.project.post(f"{task}/cancel")
    s.project.post(f"{gate}/cancel")


@change("POST /tasks/{id}/retry")
def retry_task(s: Scene) -> Steps:
    task = submit(s, s.project, fake_task(s, 0, env={"FAKE_SCRIPT": '{"exit_code": 1}'}), "failed")
    yield task_reading(s)
    s.project.post(f"{task}/retry", fresh=True)


@change("POST /tasks/{id}/extend")
def extend_task(s: Scene) -> Steps:
    task = submit(s, s.project, real_task(s, "sleep 3000"), "running")
    yield together(s.project.reading(f"{task}/document", "document.max_runtime"), s.project.reading(f"{task}/quote"))
    s.project.post(f"{task}/extend", max_runtime_s=5 * 3600)


@change("POST /tasks/{id}/raise")
def raise_quote(s: Scene) -> Steps:
    task = submit(s, s.project, real_task(s, "sleep 3000"), "running")
    yield s.project.reading(f"{task}/quote", "totals")
    s.project.post(f"{task}/raise", to={"currency": "CNY", "total_micro": 900 * YUAN})


@change("POST /tasks/{id}/declassify")
def declassify_task(s: Scene) -> Steps:
    restricted = placement(PARTNER, LOCAL) | {"residency": ["CN"]}
    task = submit(s, s.project, real_task(s, WRITE, outputs=OUTPUT, placement=restricted), "succeeded")
    yield s.project.reading(f"{task}/restrictions")
    s.project.post(f"{task}/declassify", reason="reviewed")


@change("POST /tasks/{id}/results/keep")
def keep_results(s: Scene) -> Steps:
    task = submit(s, s.project, real_task(s, WRITE, outputs=OUTPUT), "succeeded")
    yield s.project.reading(f"{task}/results", "expires_at")
    s.project.post(f"{task}/results/keep?for=300d")


@change("DELETE /tasks/{id}/results")
def delete_results(s: Scene) -> Steps:
    task = submit(s, s.project, real_task(s, WRITE, outputs=OUTPUT), "succeeded")
    yield s.project.list_reading(f"{task}/artifacts", "expired", path="out.txt")
    s.project.delete(f"{task}/results")


@change("POST /artifacts:received")
def receive_results(s: Scene) -> Steps:
    task = submit(s, s.project, real_task(s, WRITE, outputs=OUTPUT), "succeeded")
    yield s.project.reading(f"{task}/results", "fetched")
    s.project.post("/artifacts:received", digests=[file["digest"] for file in s.project.items(f"{task}/artifacts")])


def start_guest(s: Scene) -> tuple[Api, str, str]:
    """A new user of the partner starts a run at home. Returns the user, the task's id and the pseudonym."""
    user = new_user(s, s.partner, "submitter", "default")
    task = submit(s, user, fake_task(s, HOUR_MS, HOME), "running").removeprefix("/tasks/")
    runs = s.wait("the guest's run", lambda: s.home.items(f"/guest-runs?task={task}"))
    return user, task, runs[0]["guest"]


@change("POST /guests/{id}/evict")
def evict_guest(s: Scene) -> Steps:
    _, task, _ = start_guest(s)
    yield s.home.list_reading("/guests", "phase", task=task)
    s.home.post(f"/guests/{task}/evict", reason="maintenance")


@change("POST /pseudonyms/{guest}/ban")
def ban_guest(s: Scene) -> Steps:
    _, task, guest = start_guest(s)
    bans = s.home.list_reading("/pseudonyms?banned=true", "ban", guest=guest)
    yield together(bans, s.home.list_reading("/guests", "phase", task=task))
    s.home.post(f"/pseudonyms/{guest}/ban", reason="abuse", stop=True, grace_s=1)


@change("POST /pseudonyms/{guest}/unban")
def unban_guest(s: Scene) -> Steps:
    user, task, guest = start_guest(s)
    user.post(f"/tasks/{task}/cancel")
    s.home.post(f"/pseudonyms/{guest}/ban", reason="abuse")
    yield s.home.list_reading("/pseudonyms?banned=true", "ban", guest=guest)
    s.home.post(f"/pseudonyms/{guest}/unban")


@change()
def serve_guest(s: Scene) -> Steps:
    """Home decides nothing here, but must not run or sell the partner's finished task again."""
    yield together(s.partner.list_reading(f"/tasks?name={s.name}", "state"), lambda: s.world.markers.starts(s.name))
    submit(s, s.partner, real_task(s, region=HOME), "succeeded")
