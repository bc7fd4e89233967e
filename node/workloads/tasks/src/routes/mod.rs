//! HTTP routes of tasks and plans, with their events and logs, and of quotas.

mod checkpoint;
mod documents;
mod estimate;
mod events;
mod holds;
pub(crate) mod list;
mod logs;
mod merged_logs;
mod outputs;
mod purchase;
mod quotas;
mod quotes;
mod raise;
mod reports;
mod restrictions;
mod retry;
mod storage;
mod tasks;
mod transfer;
mod usage;

pub use documents::DocumentBody;
pub use quotes::QuoteQuery;
pub use tasks::check_inputs;

use node_http::state::AppState;
use utoipa_axum::router::OpenApiRouter;

/// The routes of this feature.
pub fn router() -> OpenApiRouter<AppState> {
    node_http::routes![
        tasks::submit => AnyProject(Submit),
        list::list => AnyProject(View),
        list::counts => AnyProject(View),
        documents::validate => Region(Catalog),
        documents::schema => Region(Catalog),
        documents::document => Task(View),
        tasks::plan => AnyProject(Submit),
        estimate::task => AnyProject(Submit),
        quotes::quote_task => AnyProject(Submit),
        tasks::get => Task(View),
        purchase::purchase => Task(View),
        usage::task_usage => Task(View),
        tasks::explain => Task(View),
        tasks::places => Task(View),
        tasks::datum_places => AnyProject(View),
        restrictions::restrictions => Task(View),
        restrictions::declassify => Task(View),
        restrictions::get_policy => SignedIn,
        restrictions::set_policy => Region(Users),
        restrictions::remove_policy => Region(Users),
        holds::restore_holds => Region(Backup),
        holds::release_restore_hold => SignedIn,
        tasks::cancel => Task(Cancel),
        retry::retry => Task(Submit),
        retry::quote_retry => Task(Submit),
        raise::quote => Task(View),
        raise::raise => Task(Submit),
        tasks::ticket => Task(View),
        outputs::artifacts => Task(View),
        transfer::transfer => Task(View),
        checkpoint::checkpoint => Task(Outputs),
        checkpoint::checkpoints => Task(Outputs),
        events::events => Task(View),
        reports::run_reports => Task(Outputs),
        logs::logs => Task(Logs),
        logs::log_sizes => Task(Logs),
        logs::encrypted_log => Task(Logs),
        merged_logs::merged_logs => Task(Logs),
        storage::storage => Region(Catalog),
        storage::largest => AnyProject(View),
        storage::verify => Region(Adapters),
        storage::results => Task(View),
        storage::keep_results => Task(Submit),
        storage::delete_results => Task(Cancel),
        quotas::list => SignedIn,
        quotas::get_project => SignedIn,
        quotas::change_project => Region(Quotas),
        quotas::remove_project => Region(Quotas),
        quotas::get_partner => Region(Inspect),
        quotas::change_partner => Region(Quotas),
        quotas::remove_partner => Region(Quotas),
    ]
}
