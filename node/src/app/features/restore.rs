//! Catching up after a restore, and serving the members that do.

use crate::app::App;
use anyhow::Context as _;
use consensus_registry::Standing;
use consensus_store::{Records, StoreError};
use node_access::Access;
use node_alerts::Alerts;
use node_backup::{CatchUp, Depositor, HeldFeatures, Holder, Schedule};
use node_billing::{Accounts, Bookings};
use node_membership::join::Invitations;
use node_membership::roster::Members;
use node_registry::dictionary::DictionaryService;
use node_storage::gate::{self, Action};
use node_storage::restore;
use node_tasks::records::TaskRecords;
use node_telemetry::background;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

/// Keeps the other members' deposits.
pub(super) async fn escrow(app: &mut App) -> anyhow::Result<()> {
    let holder = Holder::start(app.records.clone(), &app.mesh);

    let state = (holder, app.get::<Members>()?);
    background::every("escrow_expiry", Duration::from_secs(60), &app.stop, state, |(holder, members)| async move {
        gate::wait(Action::RemoveOrphans).await;

        let records = members.borrow().clone();
        let mut expelled = records.iter().filter(|record| record.standing == Standing::Expelled);
        expelled.try_for_each(|record| holder.forget(record.member))
    });
    Ok(())
}

/// Keeps this region's deposit and its backups current.
pub(super) async fn backups(app: &mut App) -> anyhow::Result<()> {
    let placement = app.placement()?;
    let members = placement.members.clone();
    if app.config.backup.escrow {
        let copies = Arc::clone(placement.negotiation.read_model()).keep_escrowed(app.me, members.clone());
        background::spawn("escrow_tasks", app.stop.clone().run_until_cancelled_owned(copies));
    }

    let depositor = Depositor::start(&app.config, app.records.clone(), app.mesh.clone(), members, &app.stop)?;
    app.provide(depositor.barrier.clone());

    let schedule = Schedule::new(app.get()?, depositor, app.me, app.identity.signing_public());
    app.provide(schedule).start(app.get()?, &app.metrics, &app.stop);
    Ok(())
}

/// Reaches the rows of features before those start.
struct StoredFeatures {
    region: String,
}

impl HeldFeatures for StoredFeatures {
    fn projects(&self, records: &Records) -> Result<Vec<String>, Box<dyn Error + Send + Sync>> {
        Ok(Access::open(&self.region, Some(records.clone()))?.project_names())
    }

    fn hold_elastic_pools(&self, records: &Records) -> Result<(), StoreError> {
        node_supply::elastic::hold_all(records)
    }
}

/// Must precede placement, which starts from the merged records.
pub(super) async fn tasks(app: &mut App) -> anyhow::Result<()> {
    let dictionary: DictionaryService = app.get()?;
    TaskRecords::new(app.records.clone()).serve_copies(&app.mesh, move || dictionary.current());
    let key = app.identity.signing_key().clone();

    let features = StoredFeatures { region: app.config.region.name.to_string() };
    let data_dir = app.config.data.dir.clone();
    let catch_up = CatchUp::start(data_dir, app.records.clone(), app.mesh.clone(), key, features).await;
    app.provide(catch_up.map_err(anyhow::Error::from_boxed).context("catching up after the restore")?);

    // These have started before the escrow was merged.
    if restore::is_catching_up(&app.records) {
        app.get::<Alerts>()?.reload().context("reading alerts")?;
        app.get::<Arc<Invitations>>()?.reload().context("reading this member's invitations")?;
    }
    Ok(())
}

pub(super) async fn inputs(app: &mut App) -> anyhow::Result<()> {
    let tasks = app.placement()?.tasks.clone();
    tasks.serve_restored_origins();
    background::spawn_finite("restore_inputs", app.stop.clone().run_until_cancelled_owned(tasks.recover_inputs()));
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
