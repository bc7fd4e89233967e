//! The adapter at sites with rules of their own, whose commands are shell functions.

use super::SlurmAdapter;
use super::site::Site;
use super::stand_in::{MOCK_JOB_NAME, request};
use adapter_contract::contract::{Adapter as _, AdapterError, RunKey, RunRequest, RunState};
use adapter_contract::job::AVOID_HOSTS_VARIABLE;
use adapter_contract::role::RunRole;
use adapter_contract::ticket::RunnerTicket;
use cpi::ids::TaskId;
use cpi::reason::ReasonCode;
use cpi::resource::Quantity;
use cpi::text::shell_quote;
use serde_json::json;
use std::sync::Arc;

/// Three nodes with four GPUs each. The file `rule` judges `sbatch`'s arguments, and `n3` has the state of that node.
/// `partition` has further settings, and `qos` those beside `normal`.
const COMMANDS: &str = r#"PATH=~:$PATH
scontrol() {
  case $* in
    *config) echo 'DefMemPerCPU = 1000'; echo 'AccountingStorageType = accounting_storage/slurmdbd' ;;
    *nodes) for node in n1 n2 n3; do
      echo "NodeName=$node CPUTot=16 RealMemory=64000 Gres=gpu:h800:4 State=$(cat ~/$node 2>/dev/null || echo IDLE) Partitions=main"
    done ;;
    *partition*) echo "PartitionName=main MaxNodes=UNLIMITED MaxTime=1-00:00:00 State=UP $(cat ~/partition)" ;;
    update*) [ ! -e ~/locked ] && echo "$*" >~/updated ;;
  esac
}
sacctmgr() {
  case $* in
    *qos*) cat ~/qos; echo 'normal|||||gres/gpu=2||' ;;
    *associations*) echo 'closed||normal,short,half,dear|normal|||'; echo 'lab||normal||||' ;;
    *) echo closed ;;
  esac
}
squeue() { case $* in *--Format*) echo 'JOBID|2|3|4|5|6|7|8|9|10|11|12|13|14|15|16|'; cat ~/jobs 2>/dev/null || : ;; esac; }
scancel() { :; }
refuse() { echo "sbatch: error: $1" >&2; echo 'sbatch: error: Batch job submission failed: Unspecified error' >&2; exit 1; }
sbatch() {
  . ~/rule
  [ "$1" != --test-only ] || return 0
  echo "$*" >~/submitted; cat >~/script; echo 7
}"#;

struct Cluster {
    home: tempfile::TempDir,
    adapter: Arc<SlurmAdapter>,
}

impl Cluster {
    async fn open(rule: &str) -> Self {
        Self::with(rule, "", "").await
    }

    async fn with(rule: &str, partition: &str, qos: &str) -> Self {
        let home = tempfile::tempdir().unwrap();
        for (name, text) in [("rule", rule), ("partition", partition), ("qos", qos)] {
            std::fs::write(home.path().join(name), text).unwrap();
        }
        std::os::unix::fs::symlink("/bin/true", home.path().join("srun")).unwrap();

        let setup = format!("HOME={}\n{COMMANDS}", shell_quote(home.path().to_str().unwrap()));
        let table = json!({ "commands": { "setup": setup }, "owner": "me", "runner": "/r", "poll_ms": 100 });
        let (config, site) = Site::read(table).unwrap();
        let adapter = SlurmAdapter::open_site(config, site, Vec::new()).await.unwrap();
        Self { home, adapter }
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.home.path().join("draft"), text).unwrap();
        std::fs::rename(self.home.path().join("draft"), self.home.path().join(name)).unwrap();
    }

    fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.home.path().join(name)).unwrap_or_default()
    }

    async fn run(&self) -> RunRequest {
        let class = self.adapter.inventory().await.unwrap()[0].classes[0].name.clone();
        let need = Quantity { cpu_milli: 2000, memory_bytes: 8000 << 20, ..Quantity::default() };
        RunRequest { class, need, ..request() }
    }

    /// Returns the arguments of `sbatch`.
    async fn submit(&self, run: RunRequest) -> Result<String, AdapterError> {
        let text = str::to_owned;
        let url = text("https://127.0.0.1:1");
        let ticket = RunnerTicket { run: text(MOCK_JOB_NAME), url, token: text("t"), ca_pem: text(""), linger_ms: 0 };
        self.adapter.submit_by_runner(run, ticket).await.map(|_| self.read("submitted"))
    }

    /// Submits a gang of two that avoids `n1`, and then drains `n3`.
    async fn strand_gang(&self) {
        let env = [(AVOID_HOSTS_VARIABLE.to_owned(), "unknown,n1".to_owned())].into();
        let submitted = self.submit(RunRequest { ranks: 2, env, ..self.run().await }).await.unwrap();
        assert!(submitted.contains("--exclude=n1 "), "{submitted}");

        self.write("jobs", &format!("7|7|N/A|PENDING|0|0|3:00|0:00|1|1|1|N/A|me|{MOCK_JOB_NAME}|causeway:me|None|\n"));
        self.write("n3", "IDLE+DRAIN");
        self.adapter.avoidance.settle();
    }
}

#[tokio::test]
async fn a_job_takes_the_form_that_its_site_accepts_also_after_the_rules_have_changed() {
    for (rule, expected) in [
        ("", "--mem=8000M"),
        ("case $* in *--mem=*) refuse no ;; esac", "--mem-per-cpu=4000M"),
        ("case $* in *--mem*) refuse no ;; esac", "--cpus-per-task=8"),
        ("case $* in *--account=lab*) ;; *) refuse no ;; esac", "--account=lab"),
        ("case $* in *--nodes=*) ;; *) refuse no ;; esac", "--nodes=1-1"),
        ("case $* in *--qos=normal*) ;; *) refuse 'name a QoS' ;; esac", "--qos=normal"),
    ] {
        let cluster = Cluster::open("").await;
        cluster.write("rule", rule);

        let submitted = cluster.submit(cluster.run().await).await.unwrap();
        assert!(submitted.contains(expected), "{rule}: {submitted}");
    }
}

#[tokio::test]
async fn a_job_takes_more_cores_if_each_may_have_only_some_memory() {
    let cluster = Cluster::with("case $* in *--mem=*) refuse no ;; esac", "MaxMemPerCPU=3000", "").await;
    let submitted = cluster.submit(cluster.run().await).await.unwrap();

    assert!(submitted.contains("--cpus-per-task=3") && submitted.contains("--mem-per-cpu=2667M"), "{submitted}");
}

#[tokio::test]
async fn a_server_offers_only_the_memory_that_its_cores_may_have() {
    let cluster = Cluster::with("", "MaxMemPerCPU=3000", "").await;
    assert_eq!(cluster.adapter.inventory().await.unwrap()[0].classes[0].per_server.memory_bytes, 48_000 << 20);
}

#[tokio::test]
async fn a_small_task_takes_the_cores_that_its_site_demands_and_no_chip() {
    let cluster =
        Cluster::open("case $* in *--cpus-per-task=[123]\\ *) refuse 'jobs need at least 4 CPUs' ;; esac").await;
    let submitted = cluster.submit(cluster.run().await).await.unwrap();

    assert!(submitted.contains("--cpus-per-task=4") && !submitted.contains("--gres"), "{submitted}");
}

#[tokio::test]
async fn where_jobs_need_a_chip_a_snapshot_takes_one_and_a_task_without_is_refused() {
    let cluster = Cluster::open("case $* in *--gres=*) ;; *) refuse 'ask for a GPU' ;; esac").await;
    let run = cluster.run().await;
    assert!(!cluster.submit(run.clone()).await.unwrap_err().retryable);

    let key = RunKey { task: TaskId([2; 16]), ..run.key };
    let snapshot = RunRequest { key, role: RunRole::Snapshot { streamed_output: None }, ..run };
    assert!(cluster.submit(snapshot).await.unwrap().contains("--gres=gpu:h800:1 "));
}

#[tokio::test]
async fn a_long_job_takes_a_longer_qos_unless_that_costs_more_or_is_too_small() {
    let qos = "short||30:00||||||1.000000\nhalf||12:00:00|node=1|||||1.000000\ndear||20:00:00||||||2.000000\n";
    let rule = "case $* in *--qos=short* | *--qos=dear*) ;; *--qos=half*--time=11*) refuse no ;; *--qos=half*) ;; \
        *) refuse 'invalid QOS' ;; esac";
    let cluster = Cluster::with(rule, "", qos).await;
    let limit = async || cluster.adapter.limits().await.unwrap()["main"].runtime_ms_max;
    timing::until!(limit().await == Some(12 * 3_600_000), "the longer limit");

    let run = cluster.run().await;
    let long = RunRequest { max_runtime_ms: 5 * 3_600_000, ..run.clone() };
    let refusal = cluster.submit(RunRequest { ranks: 2, ..long.clone() }).await.unwrap_err();
    assert!(refusal.reason.detail.ends_with("to 30 min"), "{refusal}");

    for (number, run, expected) in [(2, run, "--qos=short"), (3, long, "--qos=half")] {
        let key = RunKey { task: TaskId([number; 16]), ..run.key };
        let submitted = cluster.submit(RunRequest { key, ..run }).await.unwrap();
        assert!(submitted.contains(expected), "{submitted}");
    }
}

#[tokio::test]
async fn where_jobs_need_several_nodes_a_deletion_takes_them_and_a_smaller_task_is_refused() {
    let cluster = Cluster::with("", "MinNodes=3", "").await;
    let refusal = cluster.submit(cluster.run().await).await.unwrap_err();
    assert!(!refusal.retryable && refusal.reason.detail.ends_with("3 or more nodes"), "{refusal}");

    cluster.adapter.run_deletion("delete", "main", &Default::default(), vec!["rm".to_owned()]).await.unwrap();
    assert!(cluster.read("submitted").contains("--nodes=3-3"), "{}", cluster.read("submitted"));
}

#[tokio::test]
async fn a_forbidden_form_does_not_hide_why_the_allowed_one_is_refused() {
    let cluster = Cluster::open("case $* in *--mem=*) refuse 'no --mem' ;; *) refuse 'no such feature' ;; esac").await;
    timing::until!(cluster.adapter.health().await.notes.concat().contains("no such feature"), "the warning");

    let refusal = cluster.submit(cluster.run().await).await.unwrap_err();
    assert!(refusal.reason.detail.contains("no such feature"), "{refusal}");
}

#[tokio::test]
async fn a_refusal_for_a_tasks_size_is_final_and_has_the_sites_words() {
    let cluster = Cluster::open("case $* in *--mem=8000M*) refuse 'ask for an approval' ;; esac").await;
    let refusal = cluster.submit(cluster.run().await).await.unwrap_err();

    assert_eq!((refusal.reason.code, refusal.retryable), (ReasonCode::NotPermitted, false));
    assert!(refusal.reason.detail.contains("ask for an approval"), "{refusal}");
    assert_eq!(cluster.read("submitted"), "");
}

#[tokio::test]
async fn a_pool_that_refuses_every_job_shows_in_the_health() {
    let cluster = Cluster::open("refuse 'not for you'").await;
    timing::until!(cluster.adapter.health().await.notes.concat().contains("not for you"), "the warning");
}

#[tokio::test]
async fn a_deletion_asks_for_the_smallest_job_that_the_site_accepts() {
    let cluster = Cluster::open("").await;
    cluster.write("rule", "case $* in *--gres=*) ;; *) refuse 'ask for a GPU' ;; esac");

    assert_eq!(
        cluster.adapter.run_deletion("delete", "main", &Default::default(), vec!["rm".to_owned()]).await,
        Ok(false)
    );
    assert!(cluster.read("submitted").contains("--gres=gpu:h800:1 "), "{}", cluster.read("submitted"));
}

#[tokio::test]
async fn a_task_over_the_users_limit_is_declined() {
    let cluster = Cluster::open("").await;
    let mut run = RunRequest { ranks: 2, ..cluster.run().await };
    let amounts = async || cluster.adapter.limits().await.unwrap()["main"].chip_amounts.clone().into_values().next();
    timing::until!(amounts().await == Some([1000, 2000].into()), "the limits");

    run.need.chip_milli = 2000;
    let refusal = cluster.submit(run).await.unwrap_err();
    assert!(!refusal.retryable && refusal.reason.detail.ends_with("to 2 accelerators"), "{refusal}");
}

#[tokio::test]
async fn a_gang_uses_the_logins_srun_and_stops_avoiding_a_node_that_it_needs() {
    let cluster = Cluster::open("").await;
    cluster.strand_gang().await;

    assert!(cluster.read("script").contains(cluster.home.path().join("srun").to_str().unwrap()));
    timing::until!(cluster.read("updated") == "update JobId=7 ExcNodeList=\n", "the job's update");
}

#[tokio::test]
async fn a_stranded_gang_is_placed_again_if_its_job_cannot_be_changed() {
    let cluster = Cluster::open("").await;
    cluster.write("locked", "");
    cluster.strand_gang().await;

    let state = async || cluster.adapter.status(request().key).await.unwrap().map(|status| status.state);
    timing::until!(matches!(state().await, Some(RunState::Ended(_))), "the run's end");
}
