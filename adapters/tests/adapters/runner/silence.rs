//! A run whose only machine dies while the platform still shows its job as running.

use super::{OWNER, code, end, is, request, start};
use adapter_contract::contract::{RunKey, RunState};
use adapter_runner::{GatewayConfig, RunnerGateway};
use cpi::reason::ReasonCode;
use std::time::Duration;
use tempfile::TempDir;
use tokio::process::Child;

const LOST_MS: u64 = 2_000;

struct Platform {
    gateway: RunnerGateway,
    folder: TempDir,
}

impl Platform {
    async fn open() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let mut config = GatewayConfig::new(&folder.path().join("gateway"));
        config.lost_ms = LOST_MS;
        Self { gateway: RunnerGateway::open(config).await.expect("the gateway opens"), folder }
    }

    /// Starts a run that lasts as long as this platform.
    async fn start(&self) -> (RunKey, Child) {
        let script = format!("while [ -d {} ]; do sleep 0.1; done", self.folder.path().display());
        let asked = request(&["sh", "-c", &script]);
        self.gateway.accept(OWNER, &asked).expect("accepted");

        let runner = start(&self.gateway, &asked.key, self.folder.path());
        is(&self.gateway, &asked.key, RunState::Running).await;
        (asked.key, runner)
    }

    async fn kill(&self, key: &RunKey, mut runner: Child) {
        // The gateway checks its contacts once a second. A run that it never saw in contact gets 90 s to reconnect.
        tokio::time::sleep(Duration::from_secs(2)).await;

        runner.kill().await.expect("killed");
        timing::until!(!self.gateway.view(OWNER, key).expect("known").attended, "the connection closes");
    }
}

#[tokio::test]
async fn a_silent_run_is_lost_if_another_stays_connected_or_ends_afterwards() {
    for other_ends in [false, true] {
        let platform = Platform::open().await;
        let (other, _other_runner) = platform.start().await;
        let (key, runner) = platform.start().await;

        platform.kill(&key, runner).await;
        if other_ends {
            platform.gateway.cancel(&other, 0).expect("asked");
        }

        assert_eq!(code(&end(&platform.gateway, &key).await), Some(ReasonCode::RunLost));
        assert!(platform.gateway.leaves_job(&key));
    }
}

#[tokio::test]
async fn a_silent_run_is_kept_while_no_other_shows_that_the_network_works() {
    let platform = Platform::open().await;
    let (key, runner) = platform.start().await;
    let (other, _other_runner) = platform.start().await;
    platform.gateway.cancel(&other, 0).expect("asked");
    end(&platform.gateway, &other).await;

    platform.kill(&key, runner).await;
    tokio::time::sleep(Duration::from_millis(2 * LOST_MS)).await;

    assert_eq!(platform.gateway.verdict(&key), None);
}
