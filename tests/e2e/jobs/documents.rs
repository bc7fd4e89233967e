//! Documents as people write them, and imported jobs, through the CLI and the API of a real node.

use e2e::ring::{Ring, causeway};
use serde_json::{Value, json};

const SBATCH: &str = "#!/bin/bash\r\n#SBATCH --job-name=squares --partition=short\r\n#SBATCH --mem=64 --time=5\r\n\
    #SBATCH --array=2-3\r\nmodule load gcc\r\nsrun -l echo \"square $((SLURM_ARRAY_TASK_ID ** 2))\"\r\n";

pub(super) async fn short_forms_and_an_imported_script_run_and_errors_have_lines(ring: &Ring) {
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        let path = folder.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let task = |code: i32, arguments: &[&str]| {
        let done = causeway(&ring.nodes[0].data_dir, &[&["task"], arguments].concat()).unwrap();
        let [stdout, stderr] = [done.stdout, done.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        assert_eq!(done.status.code(), Some(code), "{arguments:?}: {stdout}{stderr}");
        (stdout, stderr)
    };

    file("in.txt", "hello\n");
    let text = "name: short\nrun: |\n  cat in.txt\n  (exit 5) | cat\n  echo too far\ninputs: [./in.txt]\n\
        resources: { cpu: 0.1, memory: 64M }\nmax_runtime: 00:05:00\n---\n";
    task(7, &["run", &file("short.yaml", text), "--wait"]);
    assert_eq!(task(0, &["logs", "short"]).0, "hello\n");

    let (document, notes) = task(0, &["import", &file("squares.sbatch", SBATCH)]);
    assert!(notes.contains("line 2: --partition=short") && notes.contains("line 5: module load gcc"), "{notes}");
    task(0, &["run", &file("squares.yaml", &document), "--wait"]);
    assert!(task(0, &["logs", "squares.3"]).0.contains("square 9\n"));
    for (line, expected) in [
        ("logs short", "hello"),
        ("status short", "failed"),
        ("ps", "squares"),
        ("cancel short", "failed"),
        ("gpus", "PRICE/H"),
    ] {
        let done = causeway(&ring.nodes[0].data_dir, &line.split(' ').collect::<Vec<_>>()).unwrap();
        assert!(done.status.success() && String::from_utf8_lossy(&done.stdout).contains(expected), "{line}: {done:?}");
    }

    let text = "name: wrong\nrun: ls\nresources:\n  gpus: P100:2\n  storage: 100\n";
    let (result, messages) = task(2, &["validate", &file("wrong.yaml", text), "-o", "json"]);
    assert!(messages.contains("line 4: resources.gpus: ") && messages.contains("100 means 100 bytes"), "{messages}");
    let from_api = ring.client(0).unwrap().post("/v1/tasks:validate", json!({ "text": text })).await.unwrap();
    for result in [serde_json::from_str::<Value>(&result).unwrap(), from_api] {
        let error = &result["errors"][0];
        assert_eq!(json!([result["valid"], error["field"], error["line"]]), json!([false, "resources.gpus", 4]));
    }
}
