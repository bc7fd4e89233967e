//! Environments that are built once.

use super::machines::{cli, ok, refusal};
use e2e::ring::{Ring, RingOptions};
use serde_json::{Value, json};

/// Installs a module that tells one build from another. It needs no package index.
const SETUP: &str = r#"echo "WORD = '$(cat word) $$ $(date +%N)'" > "$(python -c 'import site; print(site.getsitepackages()[0])')/built.py""#;

/// Fails unless the user's packages directly follow the environment's, and so precede the machine's.
const CHECK_ORDER: &str = r#"mkdir -p "$(python -m site --user-site)"
python -c 'import site, sys; assert sys.path[sys.path.index(site.USER_SITE) - 1].startswith(sys.prefix), sys.path'"#;

/// A script from a cluster, in a login shell whose profile has replaced `PATH`.
const ACTIVATING: &str = r#"echo PATH=/usr/bin:/bin > ~/.profile
bash -lec 'source .venv/bin/activate; conda activate lab; python3 -c "import built; print(built.WORD)"; deactivate'"#;

/// Writes a document whose program prints the module's word and `code`.
fn write(ring: &Ring, word: &str, code: &str, setup: &str) {
    let offline = json!({ "PIP_NO_INDEX": "1", "CONDA_OFFLINE": "true", "UV_PYTHON_DOWNLOADS": "never" });
    let task = json!({
        "name": "user",
        "command": ["python", "-c", format!("import built; print(built.WORD, '|', '{code}')")],
        "environment": { "inputs": ["word"], "setup": setup, "env": offline, "cpu": 1, "memory": "512M", "storage": "200M" },
    });
    std::fs::write(ring.folder().join("word"), word).unwrap();
    std::fs::write(ring.folder().join("task.json"), task.to_string()).unwrap();
}

/// What the task has printed before the bar.
fn run(ring: &Ring) -> String {
    let printed = ok(ring, "task run task.json --wait --logs");
    printed.split_once(" | ").unwrap_or_else(|| panic!("{printed}")).0.to_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_environment_is_built_again_only_if_its_files_change() {
    let ring = Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.unwrap();

    write(&ring, "one", "first", SETUP);
    let first = run(&ring);
    assert!(first.starts_with("one "), "{first}");

    write(&ring, "one", "edited", SETUP);
    assert_eq!(run(&ring), first);

    let mut task: Value = serde_json::from_slice(&std::fs::read(ring.folder().join("task.json")).unwrap()).unwrap();
    task["command"] = json!(["sh", "-ec", ACTIVATING]);
    std::fs::write(ring.folder().join("task.json"), task.to_string()).unwrap();
    assert!(ok(&ring, "task run task.json --wait --logs").contains(&first));

    write(&ring, "two", "edited", &format!("{SETUP}\n{CHECK_ORDER}\ntouch stray"));
    assert!(run(&ring).starts_with("two "));

    // The build's warnings also reach those who never see its log.
    let later = cli(&ring, "task run task.json --wait").output().unwrap();
    let printed = String::from_utf8_lossy(&later.stderr);
    assert!(printed.contains("what `setup` left here: stray"), "{printed}");

    let datasets: Value = serde_json::from_str(&ok(&ring, "data list -o json")).unwrap();
    assert_eq!(e2e::ring::items(&datasets).len(), 2, "{datasets}");

    write(&ring, "two", "edited", "echo no compiler; false");
    let message = refusal(cli(&ring, "task run task.json --wait --logs"));
    assert!(message.contains("no compiler") && message.contains("could not be built"), "{message}");

    let failed = message.split("causeway task logs ").nth(1).and_then(|rest| rest.split('`').next()).unwrap();
    let build: Value = serde_json::from_str(&ok(&ring, &format!("task status {failed} -o json"))).unwrap();
    assert!(build["name"].as_str().unwrap().starts_with("env-"), "{build}");
    assert!(build["artifacts"][0].is_null(), "{build}");

    // uv would ignore this table.
    std::fs::write(ring.folder().join("pyproject.toml"), "[project]\n[tool.pixi.pypi-dependencies]\nsix = '*'")
        .unwrap();
    let environment = json!({ "file": "pyproject.toml", "cpu": 1, "memory": "512M", "storage": "200M" });
    let task = json!({ "name": "pixi", "run": "true", "environment": environment });
    std::fs::write(ring.folder().join("task.json"), task.to_string()).unwrap();
    let message = refusal(cli(&ring, "task run task.json --wait --logs"));
    assert!(message.contains("only pixi reads [tool.pixi.pypi-dependencies]"), "{message}");

    // A build ends with the last task that waits for it.
    write(&ring, "two", "edited", "sleep 3600");
    let task: Value = serde_json::from_str(&ok(&ring, "task run task.json -o json")).unwrap();
    ok(&ring, &format!("task cancel {} --yes", task["id"].as_str().unwrap()));

    let message = refusal(cli(&ring, &format!("task wait {}", task["environment_build"].as_str().unwrap())));
    assert!(message.contains("cancelled"), "{message}");
}
