//! Turns a standby's data folder into that of an active node. Every step can be repeated after a crash.

use crate::layout::{Layout, found, remove};
use crate::service::Standby;
use adapter_contract::vault::replace_file;
use consensus_registry::pair::{Input, Mode};
use node_membership::witness::WitnessError;
use node_telemetry::spawn::spawn_blocking;
use std::io;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

const RETRY_INTERVAL: Duration = Duration::from_millis(200);

impl Standby {
    /// Waits until the region may start on this node, and prepares the data folder for that. `addresses` are this
    /// machine's for the other members, if they are known. Cancel-safe.
    pub async fn until_active(&self, addresses: Vec<String>) -> io::Result<()> {
        let (driver, mut mode) = (&self.0.driver, self.0.driver.mode.subscribe());
        loop {
            let may_start = |mode: &Mode| matches!(mode, Mode::Alone | Mode::Both) || driver.failure.get().is_some();
            mode.wait_for(may_start).await.map(drop).map_err(io::Error::other)?;
            self.check()?;
            let this = self.clone();
            let prepare = move || {
                this.0.inbound.close();
                prepare(&this.0.driver.layout)
            };
            if spawn_blocking(prepare).await.map_err(io::Error::other)?? {
                self.0.has_taken_over.store(true, Ordering::Relaxed);
            }
            let state = driver.state();
            let seated = tokio::select! {
                seated = Box::pin(driver.witness.take_seat(&state, addresses.clone())) => seated,
                () = self.demoted() => continue,
            };
            match seated {
                Ok(()) => return Ok(()),
                Err(WitnessError::Superseded(record)) => driver.handle(Input::Witnessed(record)),
                Err(error) => {
                    let cause = std::error::Error::source(&error).map(|cause| format!(": {cause}")).unwrap_or_default();
                    driver.note_error(format!("{error}{cause}"));
                }
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Returns whether the folder was a standby's.
fn prepare(layout: &Layout) -> io::Result<bool> {
    let Some(source) = found(std::fs::read_to_string(layout.source_marker()))? else { return Ok(false) };
    crate::registry_copy::assemble(layout)?;
    let own = std::path::absolute(&layout.root)?;
    if Path::new(&source) != own {
        rebase_gateway(layout, Path::new(&source), &own)?;
    }
    for leftover in layout.incoming().into_iter().chain([layout.own("records.next"), layout.source_marker()]) {
        remove(&leftover)?;
    }
    crate::layout::sync(&layout.own(""))?;
    Ok(true)
}

/// The runner gateway's files name inputs and outputs by their full path.
fn rebase_gateway(layout: &Layout, from: &Path, to: &Path) -> io::Result<()> {
    let field = |folder: &Path| -> io::Result<String> {
        let quoted = serde_json::to_string(&folder.join(""))?;
        Ok(format!("\"source\":{}", &quoted[..quoted.len() - 1]))
    };
    let (from, to) = (field(from)?, field(to)?);
    layout.walk("plugins/desk", &mut |name, _| {
        if !name.ends_with(".json") {
            return Ok(());
        }
        let path = layout.path(name);
        let text = String::from_utf8_lossy(&std::fs::read(&path)?).into_owned();
        if text.contains(&from) { replace_file(&path, text.replace(&from, &to).as_bytes()) } else { Ok(()) }
    })
}
