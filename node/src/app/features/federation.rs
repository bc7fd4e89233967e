//! Membership and the registry.

use crate::app::App;
use crate::app::announced;
use crate::app::parts;
use anyhow::Context as _;
use node_identity::KeyFiles;
use node_membership::epochs::{EpochAnnouncements, announce_epoch, resend};
use node_membership::join::{AdmissionHandler, Approvals, Invitations, apply_initial_policy};
use node_membership::location::report_mismatch;
use node_membership::proposals::{ProposalDriver, ProposalParts, VoteRepair};
use node_membership::rotation::{KeyRotation, RotationParts};
use node_membership::service::MemberService;
use node_membership::status::StatusHandler;
use node_membership::witness::WitnessHandler;
use node_membership::{ConsentHandler, apply_initial_rules, roster};
use node_registry::client::LiveRegistry;
use node_registry::dictionary::{DictionaryEditor, DictionaryService, ReleaseHistory};
use node_registry::governor::Governor;
use node_registry::interface::Registry;
use node_registry::pending::{PendingDriver, PendingParts, PendingRepair};
use node_registry::ring_version;
use node_telemetry::background;
use std::sync::Arc;
use std::time::Duration;

/// How long the start waits for the first copy of a recovered registry.
const NEW_EPOCH_WAIT: Duration = Duration::from_secs(10);

/// Votes on members, and keeps the mesh's roster and this member's record up to date.
pub(super) async fn members(app: &mut App) -> anyhow::Result<()> {
    let parts = ProposalParts {
        registry: app.registry.clone(),
        mesh: app.mesh.clone(),
        signer: app.signer.clone(),
        records: app.records.clone(),
        metrics: app.metrics.clone(),
    };
    let proposals = app.provide(ProposalDriver::open(parts).context("reading the votes of members")?);
    app.provide(Governor::new(app.registry.clone(), app.signer.clone()));
    Arc::new(VoteRepair::new(proposals.clone())).serve_peers(&app.mesh);
    background::spawn("proposals", proposals.clone().run(app.stop.clone()));

    let carried = app.stop.clone().run_until_cancelled_owned(proposals.clone().carry_votes_over());
    background::spawn_finite("earlier_votes", async move { carried.await.unwrap_or(Ok(())) });
    if !app.registry.has_applied_admission() {
        app.mesh.set_roster(app.membership.roster.clone());
    }
    let (members, _) = roster::follow(app.registry.clone(), app.mesh.clone(), proposals.standings(), app.stop.clone());
    let mut members = app.provide(members);
    if app.membership.federation.epoch > 0 {
        // A node follows a recovery with an empty replica. Without the members, its runs would miss their next renewal.
        let _ = tokio::time::timeout(NEW_EPOCH_WAIT, members.wait_for(|records| !records.is_empty())).await;
    }

    let App { config, mesh, registry, signer, stop, .. } = &*app;
    background::spawn(
        "roster_file",
        roster::save(config.data.dir.clone(), mesh.clone(), members.clone(), stop.clone()),
    );
    let addresses = announced(config, &mesh.listening());
    let announce = parts::announce(mesh.clone(), addresses, registry.clone(), signer.clone(), members.clone());
    background::spawn("addresses", stop.clone().run_until_cancelled_owned(announce));

    let raise = ring_version::raise(app.me, registry.clone(), signer.clone());
    background::spawn_finite("ring_version", stop.clone().run_until_cancelled_owned(raise));
    if app.membership.is_founder() && app.membership.roster.len() == 1 {
        ring_version::wait_if_alone(registry).await;
    }

    let applied = apply_initial_policy(&config.data.dir, &app.membership, registry, &proposals).await;
    applied.context("setting the approvals chosen at `causeway init`")?;
    let applied = apply_initial_rules(&config.data.dir, &app.membership, registry, &proposals).await;
    applied.context("setting the rules chosen at `causeway init`")?;
    background::spawn("location", report_mismatch(app.me, config.region.place(), members, stop.clone()));
    parts::watch_mesh(&app.metrics, mesh);
    Ok(())
}

pub(super) async fn admission(app: &mut App) -> anyhow::Result<()> {
    let registry = Arc::new(app.registry.clone());
    let invitations =
        Invitations::open(app.me, app.records.clone(), app.signer.clone(), registry.clone(), node_api::time::now);
    let invitations = app.provide(Arc::new(invitations.context("reading this member's invitations")?));
    let (genesis, key) = (app.membership.genesis.clone(), app.identity.transport_key());
    let admission = AdmissionHandler::new(app.me, genesis, key, app.signer.clone(), registry, node_api::time::now);
    let admission = Arc::new(admission.with_invitations(invitations));
    let witness = Arc::new(WitnessHandler::new(app.registry.clone(), admission.clone()));
    app.late.join.set(Arc::new(StatusHandler {
        key: app.identity.signing_key().clone(),
        registry: app.registry.clone(),
        members: app.get()?,
        others: Arc::new(ConsentHandler::new(app.me, app.registry.clone(), app.get()?, witness)),
    }));
    let approvals = app.provide(Arc::new(Approvals::new(admission, app.mesh.clone())));
    approvals.clone().serve_peers(&app.mesh);
    background::spawn("approvals", approvals.clone().run(app.stop.clone()));
    let service = MemberService::new(app.me, app.registry.clone(), app.mesh.clone(), app.get()?, approvals);
    app.provide(Arc::new(service.describing(parts::version(), app.config.region.place())));
    Ok(())
}

pub(super) async fn registry(app: &mut App) -> anyhow::Result<()> {
    let parts = PendingParts {
        me: app.me,
        registry: app.registry.clone(),
        mesh: app.mesh.clone(),
        records: app.records.clone(),
        metrics: app.metrics.clone(),
    };
    let pending = app.provide(PendingDriver::open(parts).context("reading pending registrations")?);
    Arc::new(PendingRepair::new(pending.clone())).serve_peers(&app.mesh);
    parts::watch_refusals(&app.metrics, &app.registry);
    background::spawn("pending_registrations", pending.clone().run(app.stop.clone()));
    let (handle, wait) = (app.registry.clone(), Duration::from_millis(app.config.registry.commit_wait_ms));
    let client = LiveRegistry::new(app.me, handle, app.signer.clone(), app.records.clone(), pending.clone(), wait);
    background::spawn("registry_resend", client.clone().resend(app.stop.clone()));
    parts::watch_registry(&app.metrics, client.clone(), pending);
    app.provide::<Arc<dyn Registry>>(Arc::new(client));
    app.ready_if(parts::RegistryReady { registry: app.registry.clone(), me: app.me });
    Ok(())
}

pub(super) async fn dictionary(app: &mut App) -> anyhow::Result<()> {
    let (service, registry) = (app.provide(DictionaryService::default()), app.get::<Arc<dyn Registry>>()?);
    // Load the active release first, so that every later feature starts with it.
    service.follow(&app.registry.reader()).context("reading the active dictionary release")?;
    background::spawn("dictionary", parts::follow_dictionary(service.clone(), app.registry.clone(), app.stop.clone()));
    crate::app::dictionary::publish_requested(&app.config.data.dir, &registry, &service).await;

    let governor = app.get::<Governor>()?;
    app.provide(DictionaryEditor::new(service, registry.clone(), governor));
    app.provide(ReleaseHistory::new(registry));
    Ok(())
}

/// If the registry was recovered on another member, restarts the node in the new epoch and resubmits what was lost.
pub(super) async fn epochs(app: &mut App) -> anyhow::Result<()> {
    let App { membership, registry, stop, .. } = &*app;
    let dir = app.config.data.dir.clone();
    let announcements = EpochAnnouncements::new(registry.clone(), membership.clone(), dir.clone(), app.restart.clone());
    Arc::new(announcements).serve_peers(&app.mesh);
    background::spawn("epoch_announcements", announce_epoch(registry.clone(), app.mesh.clone(), stop.clone()));
    background::spawn_finite("epoch_resend", resend(dir, app.get()?, stop.clone()));
    Ok(())
}

pub(super) async fn key_rotation(app: &mut App) -> anyhow::Result<()> {
    let rotation = Arc::new(KeyRotation::new(RotationParts {
        me: app.me,
        files: KeyFiles::new(app.config.keys_dir()),
        transport_key: app.identity.transport_key(),
        signer: app.signer.clone(),
        registry: app.registry.clone(),
        mesh: app.mesh.clone(),
        restart: app.restart.clone(),
    }));
    rotation.clone().serve_peers(&app.mesh);
    background::spawn_finite("key_rotation", app.provide(rotation).run(app.stop.clone()));
    Ok(())
}
