//! The list of the node's features. A feature's function opens its service, provides it to handlers and later features,
//! and registers its peer endpoints, background tasks and readiness checks.

mod chips;
mod clock;
mod dependencies;
mod engine;
mod federation;
mod governance;
mod guests;
mod machines;
mod money;
mod operator;
mod restore;
mod snapshots;
mod status;
mod supply;
mod upgrade;
mod work;

use super::App;
use node_http::state::AppState;
use utoipa_axum::router::OpenApiRouter;

macro_rules! features {
    ($($start:path $(=> $routes:path)?,)+) => {
        /// Starts the features in the order of the list.
        pub(super) async fn start(app: &mut App) -> anyhow::Result<()> {
            $(Box::pin($start(app)).await?;)+
            Ok(())
        }

        /// The routes of all features. They need no running node, so that the API can be documented without one.
        pub(crate) fn routes() -> OpenApiRouter<AppState> {
            OpenApiRouter::new()$($(.merge($routes()))?)+
        }
    };
}

features! {
    federation::members,
    federation::admission => node_membership::routes::router,
    federation::registry => node_registry::routes::router,
    federation::dictionary,
    federation::epochs,
    federation::key_rotation,
    operator::alerts => node_alerts::routes::router,
    status::start,
    clock::start => node_clock::router,
    governance::start => node_membership::governance_router,
    restore::escrow,
    restore::tasks,
    work::placement => node_tasks::routes::router,
    upgrade::start,
    super::standby::announce,
    supply::hosts,
    work::secrets_and_checkpoints => node_secrets::routes::router,
    work::artifacts => node_artifacts::routes::router,
    work::datasets => node_datasets::routes::router,
    work::scheduling => node_scheduling::routes::router,
    work::traces,
    supply::pools => node_supply::routes::router,
    operator::audit => node_audit::routes::router,
    operator::backup => node_backup::routes::router,
    operator::access => node_access::routes::router,
    operator::webhooks,
    operator::mail => node_mail::routes::router,
    operator::task_messages,
    operator::health_alerts,
    engine::start,
    operator::guard,
    work::tickets,
    work::foreign_reads,
    work::quotas,
    work::planned_stop,
    work::expelled_origins,
    supply::disputes,
    supply::identifiers,
    supply::intake => node_intake::routes::router,
    supply::orders => node_orders::routes::router,
    money::billing => node_billing::routes::router,
    work::streams => node_streams::routes::router,
    work::gateway => node_gateway::routes::router,
    money::volumes => node_volumes::routes::router,
    machines::start => node_machines::router,
    guests::start => node_guests::router,
    chips::start => node_chips::router,
    supply::elastic,
    work::workspaces => node_workspaces::routes::router,
    work::services => node_services::routes::router,
    dependencies::record => node_dependencies::router,
    money::reports => node_reports::routes::router,
    money::credit => node_credit::routes::router,
    restore::inputs,
    restore::accounts,
    restore::backups,
    snapshots::start => node_volumes::snapshots::router,
    super::standby::feature => node_standby::routes::router,
    operator::health => node_http::system::router,
    operator::portal => crate::http::watch::router,
}
