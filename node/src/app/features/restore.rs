//! Catching up after a restore, and serving the members that do.

use crate::app::App;
use anyhow::Context as _;
use node_backup::CatchUp;
use node_billing::{Accounts, Bookings};
use node_registry::dictionary::DictionaryService;
use node_tasks::records::TaskRecords;
use node_telemetry::background;
use std::sync::Arc;

/// Must precede placement, which starts from the merged records.
pub(super) async fn tasks(app: &mut App) -> anyhow::Result<()> {
    let dictionary: DictionaryService = app.get()?;
    TaskRecords::new(app.records.clone()).serve_copies(&app.mesh, move || dictionary.current());
    let catch_up = CatchUp::start(app.records.clone(), app.mesh.clone(), app.identity.signing_key().clone()).await;
    app.provide(catch_up.map_err(anyhow::Error::from_boxed).context("catching up after the restore")?);
    Ok(())
}

pub(super) async fn accounts(app: &mut App) -> anyhow::Result<()> {
    let (accounts, tasks) = (app.get::<Accounts>()?, Arc::clone(app.placement()?.negotiation.read_model()));
    accounts.serve_documents(&app.mesh);
    let (accounts, stop) = (app.config.billing.enabled.then_some(accounts), app.stop.clone());
    let bookings = app.get::<Bookings>()?;
    let finish = app.get::<CatchUp>()?.finish(tasks, accounts, bookings, app.registry.clone(), app.restart.clone());
    background::spawn_finite("restore", async move { stop.run_until_cancelled(finish).await.unwrap_or(Ok(())) });
    Ok(())
}
