//! Billing, reports and credit.

use crate::app::App;
use anyhow::Context as _;
use consensus_billing::measure::Basis;
use consensus_core::negotiation::{BookingTerms, CancellationTerms};
use node_alerts::Alerts;
use node_billing::budgets::Budgets;
use node_billing::tariffs::TariffService;
use node_billing::{BasisLookup, BillingParts, Bookings, CreditNotes, Inbox, Settlements};
use node_config::BookingsSection;
use node_credit::{Credit, CreditParts};
use node_registry::dictionary::DictionaryService;
use node_reports::{ReportParts, Reports};
use node_scheduling::StoredPolicy;
use node_supply::plugins::Plugins;
use node_telemetry::background;
use std::sync::Arc;

pub(super) async fn billing(app: &mut App) -> anyhow::Result<()> {
    let (placement, inbox, alerts) = (app.placement()?, app.get::<Arc<Inbox>>()?, app.get::<Alerts>()?);
    let (tariffs, budgets) = app.stored_billing.take().context("billing must start after placement")?;
    let (negotiation, key) = (&placement.negotiation, app.identity.signing_key().clone());
    app.provide(TariffService::new(
        tariffs,
        &app.get::<StoredPolicy>()?.config(),
        negotiation,
        &placement.members,
        &inbox,
    ));
    node_billing::tariffs::alerts::watch(negotiation, &placement.plugins, &alerts, &app.stop);
    let parts = BillingParts {
        config: &app.config,
        identity: consensus_billing::Identity { me: app.me, federation: app.membership.federation.id, key },
        inbox,
        records: app.records.clone(),
        tasks: Arc::clone(negotiation.read_model()),
        negotiation: negotiation.clone(),
        operations: app.get()?,
        basis: measurement_basis(app.get()?, app.get()?),
        members: placement.members.clone(),
        mesh: app.mesh.clone(),
        metrics: &app.metrics,
    };
    let (accounts, driver) = node_billing::start(parts, app.stop.clone());
    // It supervises the task `billing` itself, and takes over if that fails.
    background::spawn_finite("billing_backlog", driver);
    let budgets = Budgets::open(budgets, &accounts, negotiation, app.get()?, &alerts).await;
    app.provide(budgets.open_gate());
    background::spawn("prepaid_accounts", budgets.clone().share_accounts(app.mesh.clone(), app.stop.clone()));
    background::spawn("budgets", app.provide(budgets).run(app.stop.clone()));
    let key = app.identity.signing_key().clone();
    let identity = consensus_billing::Identity { me: app.me, federation: app.membership.federation.id, key };
    let terms = default_booking_terms(&app.config.bookings);
    negotiation.update(move |machine, _| machine.set_default_booking_terms(terms)).await?;
    let bookings = Bookings::start(accounts.clone(), identity, app.mesh.clone(), negotiation.clone(), &app.stop);
    app.provide(bookings.context("reading the bookings")?);
    let credit_notes = CreditNotes::new(accounts.clone(), app.mesh.clone(), alerts.clone());
    background::spawn("credit_notes", app.provide(credit_notes).run(app.stop.clone()));
    let settlements = Settlements::new(app.provide(accounts), &app.config, app.mesh.clone());
    background::spawn("settlements", settlements.clone().watch(move |event| alerts.raise(event), app.stop.clone()));
    app.late.billing.set(Arc::new(settlements.clone()));
    app.provide(settlements);
    Ok(())
}

fn default_booking_terms(section: &BookingsSection) -> BookingTerms {
    let BookingsSection { share_percent, allow_unpriced, notice_s, late_fee_percent, fee_percent } = *section;
    let cancellation = CancellationTerms { notice_ms: notice_s * 1000, late_fee_percent, fee_percent };
    BookingTerms { share_percent, allow_unpriced, cancellation }
}

pub(super) async fn volumes(app: &mut App) -> anyhow::Result<()> {
    let placement = app.placement()?;
    let parts = node_volumes::VolumeParts {
        records: app.records.clone(),
        mesh: app.mesh.clone(),
        members: placement.members.clone(),
        backends: placement.plugins.backends().clone(),
        negotiation: placement.negotiation.clone(),
        accounts: app.config.billing.enabled.then(|| app.get::<node_billing::Accounts>()).transpose()?,
    };
    placement.datasets.0.start_billing(parts.accounts.clone());
    let volumes = app.provide(node_volumes::Volumes::start(parts, &app.stop));
    placement.tasks.resolve_with(Arc::new(volumes));
    Ok(())
}

/// Looks a server class up among this region's current pools, and its models in the active dictionary.
fn measurement_basis(plugins: Arc<Plugins>, dictionary: DictionaryService) -> BasisLookup {
    Arc::new(move |pool, class| {
        let (class, servers) = plugins.server_class(pool, class)?;
        Some(Basis::new(&dictionary.current(), class, &servers))
    })
}

pub(super) async fn reports(app: &mut App) -> anyhow::Result<()> {
    let reports = Reports::new(ReportParts {
        records: app.records.clone(),
        time_zone: app.config.time_zone(),
        negotiation: app.get()?,
        registry: app.get()?,
        dictionary: app.get()?,
        pools: app.get()?,
        intake: app.get()?,
    });
    background::spawn("reports", app.provide(reports).run(app.stop.clone()));
    Ok(())
}

pub(super) async fn credit(app: &mut App) -> anyhow::Result<()> {
    let placement = app.placement()?;
    let parts = CreditParts {
        me: app.me,
        federation: app.membership.federation.id,
        signing_key: app.identity.signing_key().clone(),
        probes: app.config.probes.clone(),
        records: app.records.clone(),
        queue: Arc::clone(&placement.evidence),
        members: placement.members.clone(),
        mesh: app.mesh.clone(),
        negotiation: app.get()?,
        tasks: app.get()?,
        plugins: app.get()?,
        intake: app.get()?,
        disputes: app.get()?,
        orders: app.get()?,
        settlements: app.get()?,
        registry: app.get()?,
        dictionary: app.get()?,
        alerts: app.get()?,
    };
    let credit = app.provide(Credit::open(parts, &app.metrics).map_err(|error| anyhow::anyhow!(error.detail))?);
    Arc::new(credit.clone()).serve_peers(&app.mesh);
    background::spawn("credit", credit.run(app.stop.clone()));
    Ok(())
}
