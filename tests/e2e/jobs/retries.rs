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
