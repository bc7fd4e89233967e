//! `causeway run` and `--env`.

use e2e::ring::{Ring, WAIT_TIMEOUT, command, ended, submit};
use futures::TryStreamExt as _;

pub(super) async fn a_command_runs_with_the_current_folder_and_its_results_come_back(ring: &Ring) {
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

    // A pipe gets no events either. The advice appears because the task has failed.
    assert!(stderr.contains("resources: ") && !stderr.contains("origin:"), "{stderr}");

    let (code, stdout, stderr) = run(&project, "task run task.yaml --env B --wait --logs");
    assert_eq!((code, stdout.lines().next()), (0, Some("documentshell")), "{stderr}");

    let (code, stdout, stderr) = run(&project, "run --env B task.yaml");
    assert_eq!((code, stdout.as_str()), (0, "documentshell\n"), "{stderr}");

    a_terminal_shows_the_program_and_not_the_protocol(ring, &project);
    a_follower_that_is_behind_gets_every_attempt(ring).await;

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
        (&project, "run task.yaml --env B", "causeway run --env B task.yaml"),
        (&project, "run --env ABSENT_VARIABLE -- true", "no such variable"),
        (&project, "run --time 4:00 -- true", "max_runtime"),
        (&project, "run --gpus A1000:1 -- true", "no chip"),
    ] {
        let (code, _, stderr) = run(folder, line);
        assert!(code == 2 && stderr.contains(expected) && !stderr.contains("line 1"), "{line}: {code} {stderr}");
    }
}

fn a_terminal_shows_the_program_and_not_the_protocol(ring: &Ring, project: &std::path::Path) {
    let shown = |line: &str| {
        let inner = command(&ring.nodes[0].data_dir, &[]).unwrap();
        // script(1) provides the terminal.
        let mut script = std::process::Command::new("script");
        script.args(["-qec", &format!(r#""$PROGRAM" --data-dir "$DATA" {line}"#), "/dev/null"]).current_dir(project);
        script.env_clear().envs(inner.get_envs().filter_map(|(name, value)| Some((name, value?))));
        let done = script.env("PROGRAM", inner.get_program()).env("DATA", &ring.nodes[0].data_dir).output().unwrap();
        assert!(done.status.success(), "{done:?}");
        String::from_utf8(done.stdout).unwrap()
    };
    std::fs::write(project.join("epochs.sh"), "echo epoch 1").unwrap();
    let run = shown("run --memory 64M -- sh epochs.sh");
    assert!(
        run.contains("epoch 1\r\n")
            && run.contains("epochs.sh~")
            && run.contains(" succeeded in r0")
            && !run.contains("origin:")
            && !run.contains("resources: "),
        "{run}"
    );
    let status = shown("task status epochs.sh");
    let rows: Vec<&str> = status.lines().skip(2).collect();
    assert!(rows[0].ends_with("sh epochs.sh") && rows[1].contains("64 MiB") && rows[2].ends_with("1h"), "{status}");
}

async fn a_follower_that_is_behind_gets_every_attempt(ring: &Ring) {
    let (client, retry) = (ring.client(0).unwrap(), serde_json::json!({ "max_attempts": 3, "on_exit": [75] }));
    let document = serde_json::json!({ "name": "t", "run": "printf ab; exit 75", "retry": retry });
    let task = submit(&client, &document, "attempts").await.unwrap();
    let id = task["id"].as_str().unwrap();
    let task = ended(&client, id, WAIT_TIMEOUT).await.unwrap();
    let after = format!("{}:1", task["ended_runs"][0]["fence"].as_str().unwrap());
    let events = client.events(&format!("/v1/tasks/{id}/logs"), vec![], Some(&after)).await.unwrap();
    let events: Vec<_> = events.try_collect().await.unwrap();
    let found: Vec<&str> = events.iter().map(|event| event.data["base64"].as_str().unwrap_or(&event.kind)).collect();
    assert_eq!(found, ["Yg==", "run", "YWI=", "run", "YWI=", "end"]);
}
