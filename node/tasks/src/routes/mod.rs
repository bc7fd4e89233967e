//! HTTP routes of tasks and plans, with their events and logs, and of quotas.

mod checkpoint;
mod documents;
mod events;
mod list;
mod logs;
mod merged_logs;
mod purchase;
mod quotas;
mod reports;
mod retry;
mod storage;
mod tasks;

use node_http::state::AppState;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

/// The routes of this feature.
pub fn router() -> OpenApiRouter<AppState> {
    OpenApiRouter::new()
        .routes(routes!(tasks::submit, list::list))
        .routes(routes!(list::counts))
        .routes(routes!(documents::validate))
        .routes(routes!(documents::schema))
        .routes(routes!(documents::document))
        .routes(routes!(tasks::plan))
        .routes(routes!(tasks::get))
        .routes(routes!(purchase::purchase))
        .routes(routes!(tasks::explain))
        .routes(routes!(tasks::places))
        .routes(routes!(tasks::datum_places))
        .routes(routes!(tasks::cancel))
        .routes(routes!(retry::retry))
        .routes(routes!(tasks::ticket))
        .routes(routes!(tasks::artifacts))
        .routes(routes!(checkpoint::checkpoint))
        .routes(routes!(checkpoint::checkpoints))
        .routes(routes!(events::events))
        .routes(routes!(reports::run_reports))
        .routes(routes!(logs::logs))
        .routes(routes!(logs::log_sizes))
        .routes(routes!(merged_logs::merged_logs))
        .routes(routes!(storage::storage))
        .routes(routes!(storage::largest))
        .routes(routes!(storage::delete_results))
        .routes(routes!(quotas::list))
        .routes(routes!(quotas::get_project, quotas::change_project, quotas::remove_project))
        .routes(routes!(quotas::get_partner, quotas::change_partner, quotas::remove_partner))
}
