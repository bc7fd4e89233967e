//! A submitter lists what is costing money, and stops it all.

use e2e::ring::{Ring, command};
use serde_json::{Value, json};

pub(super) async fn one_command_stops_all_of_the_callers_work_and_nobody_elses(ring: &Ring) {
    let folder = tempfile::tempdir().unwrap();
    let cli_as = |token: Option<&str>, line: &str, code| {
        let mut command = command(&ring.nodes[0].data_dir, &line.split(' ').collect::<Vec<_>>()).unwrap();
        command.envs(token.map(|token| ("CAUSEWAY_TOKEN", token)));

        let done = command.current_dir(folder.path()).output().unwrap();
        assert_eq!(done.status.code(), Some(code), "{line}: {done:?}");
        String::from_utf8(done.stdout).unwrap()
    };

    cli_as(None, "user create tidy --service", 0);
    cli_as(None, "role grant submitter --user tidy --project default", 0);
    let token = cli_as(None, "token create --user tidy", 0);
    let cli = |line: &str, code| cli_as(Some(token.trim()), line, code);

    let service = json!({ "name": "site", "run": "sleep 600", "service": { "ready": "/" } });
    std::fs::write(folder.path().join("site.json"), service.to_string()).unwrap();
    cli("service up site.json", 0);
    cli("run --detach --name mine -- sleep 600", 0);
    cli_as(None, "run --detach --name theirs -- sleep 600", 0);

    let listed = cli("cost --now --user tidy -o name", 0);
    let mut names: Vec<&str> = listed.lines().collect();
    names.sort_unstable();
    assert_eq!(names, ["mine", "site"]);

    cli("cancel --all", 2);
    cli("cancel --all --yes --wait --timeout 120s", 0);
    let row = |name: &str| {
        let page: Value = serde_json::from_str(&cli(&format!("ps {name} -o json"), 0)).unwrap();
        page["items"][0].clone()
    };
    assert_eq!(row("mine")["state"], "cancelled");
    assert_eq!(row("theirs")["cancel_requested"], false);

    let site: Value = serde_json::from_str(&cli("service status site -o json", 0)).unwrap();
    assert_eq!(site["replicas"], json!([]));
    cli_as(None, "cancel theirs --yes --wait", 0);
}
