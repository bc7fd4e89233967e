"""Tests against a running node, which tests/e2e/jobs/python.rs starts and names in CAUSEWAY_ADDR and CAUSEWAY_TOKEN."""

import hashlib
import os
import random
import subprocess
import time
from datetime import UTC, datetime, timedelta

import pytest

from causeway import ApiError, CausewayError, Client, TaskFailed, WaitTimeout, _program


@pytest.fixture
def client():
    with Client() as client:
        yield client


def test_a_project_folder_goes_there_and_outputs_come_back(client, tmp_path):
    project = tmp_path / "project"
    (project / "数据").mkdir(parents=True)
    (project / "数据/big.bin").write_bytes(b"x" * 300_000)
    (project / "数据/big.bin").chmod(0o755)
    (project / "big").symlink_to("数据/big.bin")
    (project / ".gitignore").write_text("*.key\n")
    (project / "private.key").write_text("not sent")
    (project / "env").mkdir()
    (project / "env/pyvenv.cfg").touch()
    (project / "env/python").symlink_to("/bin/sh")
    (tmp_path / "a.txt").write_text("a")
    (project / "main.sh").write_text(
        "#!/bin/sh -e\ntest ! -e private.key; test -x big; mkdir out; wc -c < big > out/size; ln -s size out/link\n"
        "cat texts/a.txt one.txt > all.json; echo 好; echo warning >&2\n"
    )
    (project / "main.sh").chmod(0o755)
    document = """name: sdk
workdir: .
run: ./main.sh
inputs: [{path: texts, from: "../*.txt"}, {path: one.txt, from: ../a.txt}]
outputs: [out/, "*.json"]
"""
    (project / "task.yaml").write_text(document, encoding="utf-16", newline="\r\n")

    plan = client.plan(project / "task.yaml")
    assert plan.feasible
    task = client.submit(project / "task.yaml", plan=plan)
    assert sorted("".join(client.follow(task)).split()) == ["warning", "好"]
    assert client.wait("sdk", timeout=60).region == next(offer.region for offer in plan.offers if offer.chosen)
    assert client.logs(task, stream="stdout") == "好\n"
    written = client.outputs(task, tmp_path / "results")
    assert {path.name: path.read_text().strip() for path in written} == {
        "size": "300000",
        "link": "300000",
        "all.json": "aa",
    }


def test_a_failed_task_raises_and_keeps_its_outputs(client, tmp_path):
    document = {"name": "fails", "run": "seq 5; echo r > report; exit 3", "outputs": ["report"]}
    task = client.submit(document, idempotency_key="once")
    assert client.submit(document, idempotency_key="once").id == task.id
    with pytest.raises(TaskFailed) as failure:
        client.wait(task, timeout=60)
    assert (failure.value.task.exit_code, failure.value.task.reason.code) == (3, "exit_nonzero")
    assert str(failure.value).endswith("  | 4\n  | 5")
    assert client.logs(task, tail=2) == "4\n5\n"
    assert client.outputs(task, tmp_path) == [tmp_path / "report"]


def test_a_failed_build_raises_with_its_cause(client):
    offline = {"PIP_NO_INDEX": "1", "CONDA_OFFLINE": "true", "UV_PYTHON_DOWNLOADS": "never"}
    environment = {"setup": "echo no compiler; false", "env": offline, "cpu": 1, "memory": "512M", "storage": "200M"}
    task = client.submit({"name": "unbuilt", "run": "true", "environment": environment})

    with pytest.raises(TaskFailed, match="no compiler"):
        client.wait(task, timeout=120)


def test_a_later_program_logs_in_and_finds_the_best_run(client, tmp_path, monkeypatch):
    run = """echo "{\\"loss\\": $((5 - CAUSEWAY_ARRAY_INDEX))}" > metrics.json"""
    array = client.submit({"name": "sweep", "run": run, "outputs": ["metrics.json"], "array": "0-1"})

    user, cli = {"user": "ann", "password": "a long password"}, os.environ["CAUSEWAY_PROGRAM"]
    subprocess.run([cli, "user", "create", "ann", "--password"], input=user["password"], text=True, check=True)
    subprocess.run([cli, "role", "grant", "submitter", "--user", "ann", "--project", "default"], check=True)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.delenv("CAUSEWAY_TOKEN")
    Client.login(**user).close()
    monkeypatch.delenv("CAUSEWAY_ADDR")
    assert "ann" in subprocess.check_output([cli, "whoami"], text=True)

    with Client() as later:
        assert len(later.attach("sweep", tmp_path)) == 2
        assert (tmp_path / "1/metrics.json").is_file()
        assert [row.metrics for row in later.tasks(array=array, sort="loss")] == [{"loss": 4}, {"loss": 5}]
        later.logout()
    with pytest.raises(CausewayError, match="no token"):
        Client()


def test_a_booking_is_bought_extended_and_cancelled(client):
    day = timedelta(days=1)
    start = datetime.now(UTC).replace(microsecond=0) + 30 * day
    offer = client.booking_offers(day, servers=4, start=start)[0]  # the whole pool
    booking = client.book("next-month", offer)
    assert (booking.state, booking.terms.start, booking.terms.end) == ("confirmed", start, start + day)
    with pytest.raises(ApiError):
        client.book("twice", offer)
    assert client.extend_booking("next-month", start + 2 * day).terms.end == start + 2 * day
    assert client.cancel_booking("next-month").terms.total_micro == 0
    assert [found.state for found in client.bookings() if found.id == booking.id] == ["cancelled"]


def test_an_array_has_a_folder_for_each_index(client, tmp_path):
    for index in "12":
        (tmp_path / f"{index}.txt").write_text(f"{index}\n")
    inputs = [{"path": "i", "from": "$DATA/${CAUSEWAY_ARRAY_INDEX}.txt"}]
    document = {"name": "a", "array": "1-2", "run": "mkdir o; cp i o", "outputs": ["o/"]}
    client.outputs(client.wait(client.submit({**document, "inputs": inputs, "env": {"DATA": tmp_path}})), tmp_path)
    assert [(tmp_path / index / "o/i").read_text() for index in "12"] == ["1\n", "2\n"]


def test_following_shows_every_attempt_however_late_it_begins(client):
    task = client.submit({"name": "r", "run": "echo try; exit 75", "retry": {"max_attempts": 3, "on_exit": [75]}})
    client.wait(task, timeout=120, check=False)
    assert "".join(client.follow(task, stream="stdout")) == "try\n" * 3


def test_a_running_task_is_measured(client):
    task = client.submit({"name": "measured", "run": "sleep 120"})
    deadline = time.monotonic() + 100
    while (usage := client.usage(task)).now is None and time.monotonic() < deadline:
        time.sleep(0.2)
    client.cancel(task)
    assert usage.now.memory_bytes > 0
    assert usage.history
    assert usage.summary.chip_load_permille is None


def test_outputs_names_what_is_left_behind_and_what_was_killed(client, tmp_path, caplog):
    document = {"name": "careless", "run": "echo w > $TMPDIR/model; sleep 600 >/dev/null 2>&1 &"}
    task = client.wait(client.submit(document), timeout=120)
    assert client.outputs(task, tmp_path) == []
    assert caplog.text.count(".causeway-tmp/model") == caplog.text.count("sleep 600") == 1
    assert client.reports(task)[0].killed.commands == ["sleep 600"]
    assert tmp_path / ".causeway-tmp/model" in client.left_behind(task, tmp_path)


def test_work_continues_from_a_checkpoint_and_nothing_is_dropped_until_it_is_deleted(client, tmp_path, caplog):
    run = "mkdir -p state; test -e state/a || { echo 1 > state/a; exit 3; }; cp state/a model"
    document = {"name": "resumed", "workdir": tmp_path, "run": run, "checkpoint": "state"}
    failed = client.wait(client.submit(document), timeout=120, check=False)
    [saved] = client.checkpoints(failed)
    client.wait(client.submit(document, resume=failed, checkpoint=saved), timeout=120)
    assert client.download_checkpoint(failed, tmp_path / "saved", checkpoint=saved) == [tmp_path / "saved/a"]
    task = client.wait(client.retry(failed, max_runtime="2h"), timeout=120)
    assert client.purchase(task).max_runtime_s == 7200
    assert "not outputs" in caplog.text
    assert "model" in [file.path for file in client.reports(task)[-1].left_behind]
    assert tmp_path / "model" in client.left_behind(task, tmp_path)
    client.delete_results(failed)
    with pytest.raises(ApiError, match="deleted"):
        client.download_checkpoint(failed, tmp_path)


def test_waiting_times_out_and_cancelling_ends_the_task(client):
    task = client.submit({"name": "long", "command": ["sleep", "600"]})
    with pytest.raises(WaitTimeout):
        client.wait(task, timeout=0.1)
    client.cancel(task)
    assert client.wait(task, timeout=60, check=False).state == "cancelled"


def test_errors_name_their_cause(client, tmp_path):
    with pytest.raises(ApiError, match=r"^there is no field .*ranks"):
        client.submit({"name": "x", "run": "true", "num_nodes": 2})
    with pytest.raises(CausewayError, match=r"absent\.txt"):
        client.submit({"name": "x", "run": "true", "inputs": [tmp_path / "absent.txt"]})
    (tmp_path / "outside").symlink_to("..")
    with pytest.raises(CausewayError, match="leaves the folder"):
        client.submit({"name": "x", "run": "true", "workdir": tmp_path})
    plan = client.plan({"name": "x", "run": "true", "resources": {"cpu": 99_999}})
    assert not plan.feasible
    assert {refusal.reason.code for refusal in plan.refusals} == {"shape_too_large"}
    with pytest.raises(ApiError) as refused:
        Client(token="wrong").get("x")
    assert refused.value.status == 401


def test_a_saved_login_is_used_for_its_own_address_only(tmp_path, monkeypatch):
    (tmp_path / "causeway").mkdir()
    login = f'address = "{os.environ["CAUSEWAY_ADDR"]}"\ntoken = "{os.environ["CAUSEWAY_TOKEN"]}"'
    (tmp_path / "causeway/contexts.toml").write_text(f'current = "a"\n[contexts.a]\n{login}\n')
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.delenv("CAUSEWAY_ADDR")
    monkeypatch.delenv("CAUSEWAY_TOKEN")
    assert Client().plan({"name": "x", "run": "true"}).feasible
    with pytest.raises(CausewayError, match="no token"):
        Client("node.invalid:7480")


def test_only_the_change_in_a_large_file_is_uploaded(client, tmp_path):
    content, sent = random.Random(1).randbytes(16 << 20), []
    count = [lambda request: sent.append(int(request.headers.get("content-length", 0)))]
    client._connection.http.event_hooks = {"request": count}
    document = {"name": "large", "run": "sha256sum data", "inputs": [{"path": "data", "from": str(tmp_path / "data")}]}
    for data in content, content[: 5 << 20] + b"inserted" + content[5 << 20 :]:
        (tmp_path / "data").write_bytes(data)
        sent.clear()
        task = client.wait(client.submit(document))
        assert hashlib.sha256(data).hexdigest() in client.logs(task)
    assert sum(sent) < 5 << 20


def test_an_upload_reuses_the_chunks_of_the_cli(client, tmp_path, monkeypatch):
    program, content, sent = os.environ["CAUSEWAY_CLIENT_PROGRAM"], random.Random(2).randbytes(16 << 20), []
    monkeypatch.setattr(_program, "in_wheel", lambda: program)
    (tmp_path / "data").write_bytes(content)
    subprocess.run([program, "run", "--", "true"], cwd=tmp_path, check=True)

    (tmp_path / "data").write_bytes(content + b"appended")
    count = [lambda request: sent.append(int(request.headers.get("content-length", 0)))]
    client._connection.http.event_hooks = {"request": count}
    document = {"name": "large", "run": "sha256sum data", "inputs": [{"path": "data", "from": str(tmp_path / "data")}]}
    task = client.wait(client.submit(document))

    assert hashlib.sha256(content + b"appended").hexdigest() in client.logs(task)
    assert sum(sent) < 5 << 20


def test_without_the_program_only_a_folder_cannot_be_sent(client, tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    (tmp_path / "data").write_text("rows")
    document = {"name": "alone", "run": "cat data", "inputs": [{"path": "data", "from": tmp_path / "data"}]}

    assert client.logs(client.wait(client.submit(document))) == "rows"

    dataset = client.put_dataset("alone", tmp_path / "data")
    assert [path.read_text() for path in client.download_dataset(dataset, tmp_path / "back")] == ["rows"]
    reader = {"name": "reader", "run": "cat d/data", "inputs": [{"path": "d", "from": dataset.source}]}
    assert client.logs(client.wait(client.submit(reader))) == "rows"
    client.delete_dataset("alone")

    with pytest.raises(CausewayError, match="on PATH"):
        client.submit({**document, "workdir": tmp_path})

    # Without its folder, the installer would take a public package of that name.
    monkeypatch.chdir(tmp_path)
    with pytest.raises(CausewayError, match="on PATH"):
        client.submit({**document, "environment": {"packages": ["lab"]}, "env": {"PIP_FIND_LINKS": "back"}})


def test_a_volume_keeps_files_between_tasks(client):
    assert client.volumes.create("kept", 0.5, dry_run=True).size_bytes == 1 << 29
    assert not list(client.volumes)
    assert client.volumes.create("kept", 0.01).state == "ready"
    assert client.volumes.get("kept").copies == "empty"
    assert client.volumes.estimate_snapshots("kept")["kept"] == 2
    client.volumes.configure_snapshots("kept", automatic=True)
    for count in "12":
        task = client.wait(client.submit({"name": "v", "run": "echo >> v/n; wc -l < v/n", "volumes": ["kept:v"]}))
        assert client.logs(task).strip() == count
    assert client.volumes.resize("kept", 0.125).size_bytes == client.volumes.get("kept").size_bytes == 1 << 27
    assert [volume.name for volume in client.volumes] == ["kept"]
    client.volumes.delete("kept")
    with pytest.raises(ApiError, match="kept"):
        client.volumes.get("kept")


def test_a_model_is_not_taken_for_a_local_file(client):
    with pytest.raises(ApiError, match="no secret HUB"):
        client.submit({"name": "m", "run": "ls", "inputs": [{"path": "m", "from": "hf://a/b", "token_secret": "HUB"}]})


def test_a_dataset_is_uploaded_read_written_and_downloaded(client, tmp_path):
    source, files = tmp_path / "words", {"a.txt": b"a", "deep/big.bin": random.randbytes(300_000)}
    (source / "deep").mkdir(parents=True)
    for name, content in files.items():
        (source / name).write_bytes(content)
    (source / "deep/big.bin").chmod(0o755)
    quote = client.quote_dataset("words", 400_000)
    first = client.put_dataset("words", source, up_to=quote)
    assert quote.priced and client.quote_dataset(first).priced
    assert first.one_copy or len(first.stored_in) == 2
    assert client.put_dataset("words", source).reference == first.reference == "words@1"
    assert client.put_dataset("words", source / "a.txt").version == 2

    outputs = [{"path": "out/", "to": "data:copied"}]
    document = {"name": "copies", "workdir": tmp_path, "inputs": [first.source], "outputs": outputs}
    client.wait(client.submit({**document, "run": "mkdir out; cp -r words/. out"}), timeout=60)
    for name in ("words@1", "copied"):
        root = tmp_path / f"saved-{name}"
        assert {str(path.relative_to(root)): path.read_bytes() for path in client.download_dataset(name, root)} == files
        assert os.access(root / "deep/big.bin", os.X_OK)

    assert [one.reference for one in client.datasets()] == ["copied@1", "words@2"]
    client.delete_dataset(first)
    assert [one.version for one in client.datasets("words")] == [2]
    with pytest.raises(ApiError) as gone:
        client.dataset(first)
    assert gone.value.status == 404


def test_a_service_is_started_from_a_file_and_taken_down(client, tmp_path):
    (tmp_path / "page.txt").write_text("hello")
    document = "name: web\nrun: exec python3 -m http.server -b 127.0.0.1 $PORT\ninputs: [page.txt]\n"
    (tmp_path / "web.yaml").write_text(document + "service: { ready: /page.txt }\n")
    service = client.services.wait(client.services.up(tmp_path / "web.yaml"), timeout=60)
    assert client.get(service.replicas[0].task).state == "running"
    assert client.get("service:web").id == service.replicas[0].task
    assert client.services.get("service:web").name == "web"
    with pytest.raises(ApiError, match="no task"):
        client.cancel("service:web")
    assert [(one.name, one.state) for one in client.services] == [("web", "ready")]
    with pytest.raises(ApiError, match="no earlier version"):
        client.services.rollback("web")
    assert client.services.create_key("web", "app", tokens_per_day=5).startswith("cws_")
    assert [(key.name, key.limits) for key in client.services.list_keys("web")] == [("app", {"tokens_per_day": 5})]
    client.services.revoke_key("web", "app")
    assert client.services.list_keys("web") == [] and client.services.usage("web") == []
    assert client.services.scale("web", 0).state == "idle"
    assert client.services.down("web").state == "stopping"


def test_nothing_is_uploaded_to_a_region_outside_the_residency(client, tmp_path):
    content = random.randbytes(100)
    (tmp_path / "records").write_bytes(content)
    fields = {"inputs": [{"path": "records", "from": str(tmp_path / "records")}], "placement": {"residency": ["FR"]}}
    task = {"name": "abroad", "command": ["true"], **fields}
    ceiling = client.estimate({"name": "anywhere", "command": ["true"]})

    for start in [
        lambda: client.submit(task),
        lambda: client.submit(task, up_to=ceiling),
        lambda: client.services.up({**task, "service": {"port": 8000}}),
        lambda: client.workspaces.create("abroad", **fields),
        lambda: client.put_dataset("abroad", tmp_path / "records", residency="FR"),
    ]:
        with pytest.raises(ApiError, match="must stay in FR") as refusal:
            start()
        assert refusal.value.reason == "residency_violated"

    digests = ["sha256:" + hashlib.sha256(content).hexdigest()]
    assert client._connection.call("POST", "/v1/artifacts:missing", json={"digests": digests})["missing"] == digests
