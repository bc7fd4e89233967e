//! The transport against shell functions that stand in for Slurm's commands.

use crate::slurm::SlurmAdapter;
use crate::slurm::accounts::Accounts;
use crate::slurm::convert::Converter;
use crate::slurm::site::Site;
use crate::slurm::stand_in::{MOCK_JOB_NAME, request};
use adapter_contract::contract::Adapter as _;
use adapter_contract::ticket::RunnerTicket;
use cpi::reason::ReasonCode;
use cpi::text::shell_quote;
use serde_json::{Value, json};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const HEADER: &str = "JOBID|2|3|4|5|6|7|8|9|10|11|12|13|14|15|16|";

/// A cluster whose user has the home `home`. `functions` replace the commands, which otherwise succeed silently.
fn cluster(home: &Path, functions: &str) -> Accounts {
    let home = shell_quote(home.to_str().unwrap());
    let setup = format!("HOME={home}; scontrol() {{ :; }}; squeue() {{ :; }}\n{functions}");
    let table = json!({ "commands": { "setup": setup }, "origins": { "north": { "user": "guest" } } });
    let (config, site) = Site::read(table).unwrap();
    Accounts::open(&config, &site, &Arc::new(Converter::open(None).unwrap().0)).unwrap()
}

fn document(text: &str) -> Value {
    let source = json!({ "api": super::sbatch::API, "tag": "run", "owner": "me", "partition": "main", "wckey": text,
        "need": { "cpu_milli": 2000, "memory_bytes": 1 << 20 }, "exclusive": true, "program": ["/r"],
        "env": { "TOKEN": text }, "folder": "/tmp", "output": "/dev/null" });
    Converter::open(None).unwrap().0.submission("main", &source).unwrap()
}

#[tokio::test]
async fn text_reaches_sbatch_unchanged_and_the_ticket_is_no_argument() {
    let home = tempfile::tempdir().unwrap();
    let sbatch = r#"sbatch() { printf '%s\0' "$@" >~/arguments; cat >~/script; cat <&3 >~/variables; echo '7;c'; }"#;
    let accounts = cluster(home.path(), sbatch);
    let text = "it's $(touch ~/ran) `x` \\n %s !!\n}\n数据";
    assert_eq!(accounts.main.submit(&document(text)).await.unwrap().unwrap().number, 7);

    let read = |name: &str| std::fs::read_to_string(home.path().join(name)).unwrap();
    assert_eq!(read("variables"), format!("TOKEN={text}\0"));
    assert_eq!(read("script"), "#!/bin/sh\nexec '/r'\n");
    let arguments = read("arguments");
    for expected in [&format!("--wckey={text}"), "--job-name=run", "--mem=1M", "--exclusive", "--no-requeue"] {
        assert!(arguments.split('\0').any(|argument| argument == expected), "{expected}: {arguments}");
    }
    assert!(!arguments.contains("TOKEN") && !home.path().join("ran").exists());
}

#[tokio::test]
async fn a_retry_submits_nothing_while_the_first_attempt_is_in_flight_or_its_job_lives() {
    let home = tempfile::tempdir().unwrap();
    let functions = "squeue() { [ ! -e ~/accepted ] || echo ' run causeway:me '; }
        sbatch() { echo >>~/calls; until [ -e ~/accepted ] || [ ! -d ~ ]; do sleep 0.01; done; echo 7; }";
    let accounts = cluster(home.path(), functions);
    let document = document("");

    // The first caller goes away, as when its connection is lost.
    let began = async { timing::until!(home.path().join("calls").exists(), "the first sbatch") };
    tokio::select! {
        outcome = accounts.main.submit(&document) => panic!("{outcome:?}"),
        () = began => {}
    }
    assert!(accounts.main.submit(&document).await.unwrap_err().to_string().contains("in flight"));

    std::fs::write(home.path().join("accepted"), "").unwrap();
    timing::until!(!home.path().join(".cache/causeway/submitting/run").exists(), "the lock's release");
    assert!(accounts.main.submit(&document).await.unwrap_err().to_string().contains("has a job already"));
    assert_eq!(std::fs::read_to_string(home.path().join("calls")).unwrap(), "\n");
}

#[tokio::test]
async fn a_slow_submission_outlives_its_call_and_the_retry_finds_its_job() {
    let home = tempfile::tempdir().unwrap();
    let job = format!("7|7|N/A|PENDING|0|0|3:00|0:00|1|1|1|N/A|me|{MOCK_JOB_NAME}|causeway:me|None|");
    let setup = format!(
        r#"HOME={}
        scontrol() {{
          case $* in
            *nodes) echo 'NodeName=n1 CPUAlloc=0 CPUEfctv=4 CPUTot=4 RealMemory=8000 State=IDLE Partitions=main' ;;
            *partitions) echo 'PartitionName=main MaxNodes=UNLIMITED MaxTime=1-00:00:00 State=UP' ;;
          esac
        }}
        squeue() {{ echo '{HEADER}'; [ ! -e ~/accepted ] || echo '{job}'; }}
        sbatch() {{
          [ $1 != --test-only ] || return 0
          echo >>~/calls
          until [ -e ~/accepted ] || [ ! -d ~ ]; do sleep 0.01; done
          echo 7 && echo >~/answered
        }}"#,
        shell_quote(home.path().to_str().unwrap())
    );
    let table = json!({ "commands": { "setup": setup }, "owner": "me", "runner": "/r" });
    let (config, site) = Site::read(table).unwrap();
    let adapter = SlurmAdapter::open_site(config, site, Vec::new()).await.unwrap();

    let mut run = request();
    run.class = adapter.inventory().await.unwrap()[0].classes[0].name.clone();
    run.need.memory_bytes = 1 << 20;
    let text = str::to_owned;
    let url = text("https://127.0.0.1:1");
    let ticket = RunnerTicket { run: text(MOCK_JOB_NAME), url, token: text("t"), ca_pem: text(""), linger_ms: 0 };

    // The node gives up its call, as it does after `call_ms`.
    let began = async { timing::until!(home.path().join("calls").exists(), "the first sbatch") };
    tokio::select! {
        outcome = adapter.submit_by_runner(run.clone(), ticket.clone()) => panic!("{outcome:?}"),
        () = began => {}
    }

    // `sbatch` can print its reply only if the plugin still reads it.
    std::fs::write(home.path().join("accepted"), "").unwrap();
    timing::until!(home.path().join("answered").exists(), "the reply of sbatch");

    adapter.submit_by_runner(run, ticket).await.unwrap();
    assert_eq!(std::fs::read_to_string(home.path().join("calls")).unwrap(), "\n");
}

#[tokio::test]
async fn only_slurms_refusal_is_a_certain_failure() {
    let home = tempfile::tempdir().unwrap();
    for (message, expected) in [
        ("Invalid qos specification", Ok(ReasonCode::NotPermitted)),
        ("Job violates accounting/QOS policy (job submit limit)", Ok(ReasonCode::QuotaExceeded)),
        ("Socket timed out on send/recv operation", Err(ReasonCode::AdapterDown)),
    ] {
        let sbatch =
            format!("sbatch() {{ echo 'sbatch: error: Batch job submission failed: {message}' >&2; return 1; }}");
        let outcome = cluster(home.path(), &sbatch).main.submit(&document("")).await;
        let outcome = outcome.map(|reply| reply.unwrap_err().reason.code).map_err(|unknown| unknown.reason.code);
        assert_eq!(outcome, expected, "{message}");
    }
}

#[tokio::test]
async fn a_failed_or_partial_list_is_never_an_empty_one() {
    let home = tempfile::tempdir().unwrap();
    let accounts = cluster(home.path(), "squeue() { . ~/squeue; }");
    let list = async |script: &str| {
        std::fs::write(home.path().join("squeue"), script).unwrap();
        accounts.jobs(Duration::ZERO).await.map(|listing| listing.jobs.len()).map_err(|error| error.reason.code)
    };
    let without_guest = format!("echo 'squeue: error: Invalid user: guest' >&2; echo '{HEADER}'");
    assert_eq!(list(&without_guest).await, Ok(0));

    let job = "4|4|N/A|RUNNING|0|0|3:00|0:00|1|1|1|N/A|guest|run|causeway:me|None|";
    let with_guest = format!("case $* in *,guest*) echo '{HEADER}'; echo '{job}' ;; esac");
    assert_eq!(list(&with_guest).await, Ok(1));
    for failure in [&without_guest, "true", &format!("echo '{HEADER}'; false"), "no-such-squeue"] {
        assert_eq!(list(failure).await, Err(ReasonCode::AdapterDown), "{failure}");
    }
}

#[test]
fn errors_name_the_invalid_key() {
    let relay = |address: &str| json!({ "address": address, "gateway": "127.0.0.1:7490" });
    for (commands, expected) in [
        (json!({ "ssh": "-oProxyCommand=x" }), "commands.ssh"),
        (json!({ "relay": relay("login:1") }), "expected a login"),
        (json!({ "ssh": "login", "control_path": "/run/one" }), "with %r"),
        (json!({ "ssh": "login", "relay": relay("login") }), "commands.relay.address"),
        (json!({ "shh": "login" }), "shh"),
    ] {
        let error = Site::read(json!({ "commands": commands })).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert_eq!(Site::read(json!({ "commands": {} })).unwrap().0.poll_ms, 15_000);
}
