//! Entering a run with `exec`, `port-forward` and real OpenSSH, and workspaces. Each scenario is a script in this folder.

use super::machines::{Machine, expect, invite, one_node};
use e2e::ring::timers::Timer;
use e2e::ring::{Ring, RingOptions, binary};
use std::process::{Command, Stdio};

/// A region that stalls for up to 3 s is not left out of a plan or a placement, and does not count as distant.
const PATIENT_PLACEMENT: &[Timer] = &[("negotiation.ask_timeout_ms", 40_000), ("negotiation.weights.latency", 0)];

/// For scenarios that depend on the regions that a plan or a placement chooses.
pub(super) fn patient_ring(nodes: usize) -> RingOptions {
    RingOptions { nodes, timers: &[PATIENT_PLACEMENT], ..RingOptions::default() }
}

/// Runs `NAME.sh` after `common.sh` in the ring's folder, with `variables`. A failure shows its trace.
pub(super) fn scenario(ring: &Ring, name: &str, variables: &[(&str, &str)]) {
    scenario_in("entering", ring, name, variables);
}

/// Like [`scenario`], for a script in another folder of `jobs`.
pub(super) fn scenario_in(area: &str, ring: &Ring, name: &str, variables: &[(&str, &str)]) {
    let (jobs, folder) = (concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/jobs"), ring.folder().join(name));
    std::fs::create_dir(&folder).unwrap();
    let trace = std::fs::File::create(folder.join("trace")).unwrap();
    let mut bash = Command::new("timeout");
    bash.args(["900", "bash", "-c", &format!(". {jobs}/entering/common.sh; . {jobs}/{area}/{name}.sh")])
        .current_dir(&folder);
    bash.envs(variables.iter().copied()).env("PROGRAM", binary("causeway").unwrap());
    bash.envs(ring.nodes.iter().enumerate().map(|(at, node)| (format!("NODE{at}"), &node.data_dir)));
    bash.env("URL", ring.client(0).unwrap().base()).stdin(Stdio::null());
    let status = bash.stdout(trace.try_clone().unwrap()).stderr(trace).status().unwrap();
    let trace = String::from_utf8_lossy(&std::fs::read(folder.join("trace")).unwrap()).into_owned();
    let lines: Vec<&str> = trace.lines().collect();
    assert!(status.success(), "{status}:\n{}", lines[lines.len().saturating_sub(40)..].join("\n"));
}

async fn ring(nodes: usize) -> Ring {
    Ring::start(patient_ring(nodes)).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_and_ports_reach_a_run_in_another_region_and_nothing_else() {
    scenario(&ring(3).await, "exec", &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn runs_on_an_undisturbed_node_are_entered() {
    let ring = ring(1).await;
    e2e::share!(
        &ring,
        [
            commands_wait_for_an_element_that_its_array_has_not_submitted,
            openssh_copies_and_forwards_without_a_server_in_the_run,
            streams_pass_a_forward_proxy_and_nginx
        ]
    )
    .await;
}

async fn commands_wait_for_an_element_that_its_array_has_not_submitted(ring: &Ring) {
    scenario(ring, "elements", &[]);
}

async fn openssh_copies_and_forwards_without_a_server_in_the_run(ring: &Ring) {
    scenario(ring, "openssh", &[]);
}

async fn streams_pass_a_forward_proxy_and_nginx(ring: &Ring) {
    scenario(ring, "proxies", &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ssh_behaves_as_a_real_sshd_does() {
    let fetched = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../scripts/sshd.sh")).output().unwrap();
    assert!(fetched.status.success(), "{}", String::from_utf8_lossy(&fetched.stderr));
    scenario(&ring(1).await, "sshd", &[("SSHD_ROOT", String::from_utf8_lossy(&fetched.stdout).trim())]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_workspace_has_a_tasks_inputs_and_outlives_its_limits() {
    scenario(&ring(2).await, "limits", &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_extended_task_outlives_its_first_limit_without_a_restart() {
    scenario(&ring(2).await, "extending", &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_streams_send_and_a_fetched_dataset_are_charged_as_egress() {
    scenario(&ring(2).await, "egress", &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_those_with_the_right_enter_and_only_while_they_have_it() {
    let options =
        RingOptions { nodes: 1, extra: "[rate_limits]\nuser_share_percent = 1".to_owned(), ..RingOptions::default() };
    scenario(&Ring::start(options).await.unwrap(), "rights", &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ranks_on_workers_are_entered_and_reach_each_other() {
    let (ring, _port) = one_node().await;
    let _workers = ["a", "b"].map(|name| Machine::join(&ring, name, &invite(&ring)));
    expect(&ring, "a:ready:0 b:ready:0", 2).await;
    scenario(&ring, "ranks", &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_workspace_keeps_its_home_and_stops_when_idle() {
    scenario(&ring(1).await, "workspace", &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backend_without_streams_says_so() {
    let ring = Ring::start(RingOptions { nodes: 1, backend: "fake", ..RingOptions::default() }).await.unwrap();
    scenario(&ring, "unsupported", &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Open MPI and downloads JupyterLab: make trial-exec"]
async fn real_mpirun_and_a_real_jupyterlab_cell() {
    let (ring, _port) = one_node().await;
    let _workers = ["a", "b"].map(|name| Machine::join(&ring, name, &invite(&ring)));
    expect(&ring, "a:ready:0 b:ready:0", 2).await;
    scenario(&ring, "tools", &[]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a benchmark that needs root and sshd: make bench-exec"]
async fn measure_echo_prompt_and_copy() {
    for rtt_ms in [0, 50] {
        let rtt = std::time::Duration::from_millis(rtt_ms);
        let ring = Ring::start(RingOptions { nodes: 2, rtt, ..RingOptions::default() }).await.unwrap();
        scenario(&ring, "bench", &[("RTT_MS", rtt_ms.to_string().as_str())]);
        print!("{}", std::fs::read_to_string(ring.folder().join("bench/result")).unwrap());
    }
}
