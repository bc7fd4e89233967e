//! Every way of running a task again starts from its checkpoint.

use super::secrets::ok;
use e2e::ring::{Ring, WAIT_TIMEOUT, ended, shell_task, submit};
use serde_json::{Value, json};

/// Counts its runs in its checkpoint, and requests a retry until the sixth.
const COUNTER: &str = "mkdir -p state; n=$(($(cat state/n 2>/dev/null || echo 0) + 1)); echo $n > state/n; echo $n; [ $n -ge 6 ] || exit 75";

fn document(name: &str, script: &str, attempts: u32) -> Value {
    let mut task = shell_task(name, script, &[]);
    task["checkpoint"] = json!({ "path": "state", "every": "1s" });
    task["retry"] = json!({ "max_attempts": attempts, "on_exit": [75] });
    (task["outputs"], task["max_runtime"]) = (json!([]), json!("10m"));
    task
}

pub(super) async fn retries_and_resumed_tasks_start_from_a_kept_checkpoint(ring: &Ring) {
    let client = ring.client(0).unwrap();
    let start = async |task: Value| {
        submit(&client, &task, task["name"].as_str().unwrap()).await.unwrap()["id"].as_str().unwrap().to_owned()
    };
    let finish = async |id: &str| ended(&client, id, WAIT_TIMEOUT).await.unwrap();
    let log_of = async |command: String| {
        let id = ok(ring, 0, &format!("{command} -q -o name"));
        finish(id.trim()).await;
        ok(ring, 0, &format!("task logs {}", id.trim()))
    };
    let (first, once) = (start(document("count", COUNTER, 4)).await, start(document("once", COUNTER, 1)).await);
    let (mut array, mut dependent) = (document("array", COUNTER, 1), document("dependent", "echo ran", 1));
    (array["array"], dependent["after"]) = (json!("0-1"), json!([first]));
    let (array, dependent) = (start(array).await, start(dependent).await);
    for id in [&first, &once, &array, &dependent] {
        assert_eq!(finish(id).await["state"], "failed");
    }

    let kept = ok(ring, 0, "task checkpoint count --list -o name");
    let [_, _, oldest] = kept.lines().collect::<Vec<_>>()[..] else { panic!("{kept}") };
    ok(ring, 0, &format!("task checkpoint count --at {oldest} --output oldest"));
    assert_eq!(std::fs::read_to_string(ring.folder().join("oldest/n")).unwrap(), "2\n");
    std::fs::write(ring.folder().join("new.json"), document("new", "cat state/n", 1).to_string()).unwrap();
    assert_eq!(log_of(format!("task run new.json --resume {first} --at {oldest}")).await, "2\n");

    // This program cannot load the fourth save, and is given the third, unless the user has chosen the fourth.
    std::fs::write(ring.folder().join("picky.json"), document("picky", "grep -x 3 state/n", 3).to_string()).unwrap();
    let newest = kept.lines().next().unwrap();
    for (flags, state) in [(String::new(), "succeeded"), (format!(" --at {newest}"), "failed")] {
        let id = ok(ring, 0, &format!("task run picky.json --resume {first}{flags} -q -o name"));
        assert_eq!(finish(id.trim()).await["state"], state, "{}", ok(ring, 0, &format!("task events {}", id.trim())));
    }

    assert_eq!(log_of(format!("task retry {first} --max-runtime 11m")).await, "6\n");
    assert_eq!(log_of(format!("task retry {dependent}")).await, "ran\n");
    for (flags, count) in [("", "2\n"), ("", "3\n"), (" --fresh", "1\n")] {
        assert_eq!(log_of(format!("task retry {once}{flags}")).await, count);
    }
    ok(ring, 0, &format!("task retry {array}"));
    finish(&array).await;
    assert_eq!(ok(ring, 0, &format!("task logs {array}.1")), "2\n");

    let idle = start(document("idle", "sleep 600", 1)).await;
    let path = format!("/v1/tasks/{idle}/checkpoints");
    let warns = |list: &Value| list["warning"].as_str().is_some_and(|text| text.contains("\"state\" does not exist"));
    ring.wait_for(0, &path, warns).await;
    ok(ring, 0, &format!("task cancel {idle} --yes --wait"));
}

/// Runs a command that submits or retries a task, and returns that task once it has ended.
async fn run_to_end(ring: &Ring, command: &str) -> (String, Value) {
    let id = ok(ring, 0, &format!("{command} -q -o name")).trim().to_owned();
    let task = ended(&ring.client(0).unwrap(), &id, WAIT_TIMEOUT).await.unwrap();
    (id, task)
}

fn write(ring: &Ring, task: &Value) {
    let file = format!("{}.json", task["name"].as_str().unwrap());
    std::fs::write(ring.folder().join(file), task.to_string()).unwrap();
}

pub(super) async fn continuations_are_further_runs_of_the_same_job(ring: &Ring) {
    let script = "d=state/$CAUSEWAY_TASK/$CAUSEWAY_ARRAY_ID; mkdir -p $d; echo x >> $d/n; \
                  echo $(wc -l < $d/n) $CAUSEWAY_TASK $CAUSEWAY_CURRENT_TASK; exit 1";
    let mut single = document("same-job", script, 1);
    single["checkpoint"]["path"] = json!("state/$CAUSEWAY_TASK");
    let mut sweep = single.clone();
    (sweep["name"], sweep["array"]) = (json!("same-sweep"), json!("0-1"));
    write(ring, &single);
    write(ring, &sweep);
    let log = |id: &str| ok(ring, 0, &format!("task logs {id}"));

    let (first, _) = run_to_end(ring, "task run same-job.json").await;
    let mut last = first.clone();
    for (runs, command) in (2..).zip(["task retry", "task run same-job.json --resume", "task retry"]) {
        last = run_to_end(ring, &format!("{command} {last}")).await.0;
        assert_eq!(log(&last), format!("{runs} {first} {last}\n"), "{command}");
    }
    let (fresh, _) = run_to_end(ring, &format!("task retry {last} --fresh")).await;
    assert_eq!(log(&fresh), format!("1 {fresh} {fresh}\n"));

    let (array, _) = run_to_end(ring, "task run same-sweep.json").await;
    let element = log(&format!("{array}.1")).split(' ').nth(1).unwrap().to_owned();
    ok(ring, 0, &format!("task retry {array}"));
    ended(&ring.client(0).unwrap(), &array, WAIT_TIMEOUT).await.unwrap();
    let (resumed, _) = run_to_end(ring, &format!("task run same-sweep.json --resume {array}")).await;
    let said = log(&format!("{resumed}.1"));
    assert!(said.starts_with(&format!("3 {element} ")), "{said}");

    // Nothing is saved here.
    for (mut task, name) in [(single, "unsaved-job"), (sweep, "unsaved-sweep")] {
        (task["name"], task["command"]) = (json!(name), json!(["false"]));
        write(ring, &task);
        let (id, _) = run_to_end(ring, &format!("task run {name}.json")).await;

        let refusal = ring.client(0).unwrap().post(&format!("/v1/tasks?resume={id}"), task).await.unwrap_err();
        assert!(refusal.to_string().contains("checkpoint to resume from"), "{name}: {refusal}");
    }
}

pub(super) async fn a_job_that_has_saved_never_starts_over_and_keeps_what_its_run_began_with(ring: &Ring) {
    write(ring, &document("saved-once", "mkdir state; echo good > state/n", 1));
    let (first, _) = run_to_end(ring, "task run saved-once.json").await;

    write(ring, &document("cannot-load", "[ ! -e state/n ]", 3));
    let (_, task) = run_to_end(ring, &format!("task run cannot-load.json --resume {first}")).await;
    assert_eq!(task["state"], "failed");

    write(
        ring,
        &document("forgetful", "for n in $(seq 300); do echo $n > state/new; mv state/new state/n; sleep 2; done", 1),
    );
    let id = ok(ring, 0, &format!("task run forgetful.json --resume {first} -q -o name")).trim().to_owned();
    let has_saved_often =
        |list: &Value| list["items"][0]["sequence"].as_u64() > Some(5) && list["items"][3].is_object();
    ring.wait_for(0, &format!("/v1/tasks/{id}/checkpoints"), has_saved_often).await;
    ok(ring, 0, &format!("task cancel {id} --yes --wait"));

    let kept = ok(ring, 0, &format!("task checkpoint {id} --list -o name"));
    let [_, _, _, start] = kept.lines().collect::<Vec<_>>()[..] else { panic!("{kept}") };
    ok(ring, 0, &format!("task checkpoint {id} --at {start} --output start"));
    assert_eq!(std::fs::read_to_string(ring.folder().join("start/n")).unwrap(), "good\n");
}
