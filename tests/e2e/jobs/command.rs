//! `causeway run` and `--env`.

use e2e::ring::{Ring, RingOptions, command};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_runs_with_the_current_folder_and_its_results_come_back() {
    let ring = Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.unwrap();
    let home = tempfile::tempdir().unwrap();
    let project = home.path().join("project");
    std::fs::create_dir(&project).unwrap();
    std::fs::write(project.join("main.sh"), "echo \"$A $B $1\"; mkdir out; echo kept > out/result; exit $CODE")
        .unwrap();
    std::fs::write(project.join("task.yaml"), "{name: t, run: 'echo $A$B', env: {A: document, B: document}}").unwrap();
    std::fs::create_dir(project.join(".venv")).unwrap();
    std::fs::write(project.join(".venv/pyvenv.cfg"), "").unwrap();
    std::os::unix::fs::symlink("/bin/sh", project.join(".venv/python")).unwrap();
    let run = |folder: &std::path::Path, line: &str| {
        let mut command = command(&ring.nodes[0].data_dir, &line.split(' ').collect::<Vec<_>>()).unwrap();
        let done = command.current_dir(folder).env("HOME", home.path()).env("B", "shell").output().unwrap();
        (done.status.code().unwrap(), String::from_utf8(done.stdout).unwrap(), String::from_utf8(done.stderr).unwrap())
    };

    let line = "run --memory 64M --time 00:05:00 -e A=x=y --env B -e CODE=3 --fetch out/ -- sh main.sh --help";
    let (code, stdout, stderr) = run(&project, line);
    assert_eq!((code, stdout.as_str()), (7, "x=y shell --help\n"), "{stderr}");
    assert_eq!(std::fs::read_to_string(project.join("out/result")).unwrap(), "kept\n");

    let (code, stdout, stderr) = run(&project, "task run task.yaml --env B --wait --logs");
    assert_eq!((code, stdout.lines().next()), (0, Some("documentshell")), "{stderr}");

    assert!(run(&project, "run --time 30 --print -- true").2.contains("30 seconds"));
    for (start, is_joined) in [("", true), (" echo", true), (" |", false), (" >", false)] {
        std::fs::write(project.join("lines.yaml"), format!("name: t\nrun:{start}\n  echo a\n  echo b\n")).unwrap();
        let (code, _, stderr) = run(&project, "task validate lines.yaml");
        assert_eq!((code, stderr.contains("line 2: `run`: YAML joins")), (0, is_joined), "{stderr}");
    }

    // The node cannot read the client's folder, and must not run the task without it.
    let document = serde_json::json!({ "name": "t", "run": "true", "workdir": "." });
    let refused = e2e::ring::submit(&ring.client(0).unwrap(), &document, "workdir").await.unwrap_err();
    assert!(refused.to_string().contains("workdir"), "{refused}");

    for (folder, line, expected) in [
        (home.path(), "run -- true", "your home folder"),
        (&project, "run task.yaml", "causeway task run task.yaml"),
        (&project, "run --env ABSENT_VARIABLE -- true", "no such variable"),
        (&project, "run --time 4:00 -- true", "max_runtime"),
        (&project, "run --gpus A1000:1 -- true", "no chip"),
    ] {
        let (code, _, stderr) = run(folder, line);
        assert!(code == 2 && stderr.contains(expected) && !stderr.contains("line 1"), "{line}: {code} {stderr}");
    }
}
