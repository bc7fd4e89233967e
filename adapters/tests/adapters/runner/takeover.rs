//! A runner whose region has a standby. The gateways share a folder, in place of its replication.

use super::*;
use adapter_contract::ticket::OTHER_URLS_VARIABLE;
use adapter_protocol::failover::Announcement;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::net::{TcpListener, TcpStream};

fn free_address() -> SocketAddr {
    std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap()
}

fn announcement(generation: u64, addresses: &[SocketAddr]) -> Announcement {
    Announcement { generation, addresses: addresses.iter().map(|address| format!("http://{address}")).collect() }
}

async fn open_at(folder: &Path, listen: SocketAddr, announcement: Announcement) -> RunnerGateway {
    let config = GatewayConfig { listen, ..GatewayConfig::new(&folder.join("desk")) };
    let gateway = RunnerGateway::open(config).await.unwrap();
    gateway.announce(announcement);
    gateway
}

/// Forwards connections to `target` until `is_gone`, and then leaves them open, like a machine without power.
async fn machine(target: SocketAddr, is_gone: Arc<AtomicBool>) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut near, _)) = listener.accept().await {
            let is_gone = Arc::clone(&is_gone);
            tokio::spawn(async move {
                let Ok(mut far) = TcpStream::connect(target).await else { return };
                let gone = async {
                    while !is_gone.load(Ordering::Acquire) {
                        tokio::time::sleep(Duration::from_millis(5)).await;
                    }
                };
                tokio::select! {
                    biased;
                    () = gone => {}
                    _ = tokio::io::copy_bidirectional(&mut near, &mut far) => {}
                }
                std::future::pending::<()>().await;
            });
        }
    });
    address
}

async fn until_attended(gateway: &RunnerGateway, key: &RunKey) {
    timing::until!(gateway.view(OWNER, key).unwrap().attended, "the runner connects");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_runner_leaves_a_silent_gateway_for_its_successor_and_refuses_the_old_generation() {
    let dir = tempfile::tempdir().unwrap();
    let (first, is_gone) = (open_gateway(dir.path()).await, Arc::new(AtomicBool::new(false)));
    let go = dir.path().join("go");
    let script = "echo before; while [ ! -e \"$0\" ]; do sleep 0.05; done; echo after";
    let asked = request(&["sh", "-c", script, go.to_str().unwrap()]);
    accept(&first, &asked);
    let addresses = [machine(first.address(), Arc::clone(&is_gone)).await, free_address(), free_address()];
    let mut runner = Command::new(env!("CARGO_BIN_EXE_causeway-runner"));
    runner.envs(first.ticket(&asked.key).variables()).env("CAUSEWAY_DESK_URL", format!("http://{}", addresses[0]));
    let _runner = runner.env("CAUSEWAY_RUN_DIR", dir.path()).kill_on_drop(true).spawn().unwrap();
    is(&first, &asked.key, RunState::Running).await;

    // The standby is added during the run. Runners do not acknowledge announcements.
    first.announce(announcement(1, &addresses));
    tokio::time::sleep(Duration::from_secs(1)).await;
    is_gone.store(true, Ordering::Release);
    tokio::time::sleep(Duration::from_millis(100)).await;
    drop(first);
    let second = open_at(dir.path(), addresses[1], announcement(2, &addresses)).await;
    until_attended(&second, &asked.key).await;

    drop(second);
    let third = open_at(dir.path(), addresses[2], announcement(1, &addresses)).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(!third.view(OWNER, &asked.key).unwrap().attended);
    third.announce(announcement(3, &addresses));
    until_attended(&third, &asked.key).await;
    std::fs::write(&go, "").unwrap();
    assert_eq!(end(&third, &asked.key).await.exit_code, Some(0));
    assert_eq!(log(&third, &asked.key, LogStream::Stdout), "before\nafter\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_that_was_queued_during_the_takeover_finds_the_other_gateway() {
    let dir = tempfile::tempdir().unwrap();
    let (gateway, mut asked) = (open_gateway(dir.path()).await, request(&["true"]));
    accept(&gateway, &asked);
    let mut ticket = gateway.ticket(&asked.key);
    let successor = std::mem::replace(&mut ticket.url, format!("http://{}", free_address()));
    asked.env.insert(OTHER_URLS_VARIABLE.to_owned(), successor);
    let mut runner = Command::new(env!("CARGO_BIN_EXE_causeway-runner"));
    runner.envs(ticket.variables_for(&asked)).env("CAUSEWAY_RUN_DIR", dir.path());
    let _runner = runner.kill_on_drop(true).spawn().unwrap();
    assert_eq!(end(&gateway, &asked.key).await.exit_code, Some(0));
}
