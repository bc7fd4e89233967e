//! Jobs as people write them: files, secrets, checkpoints, arrays, logs, containers and accelerators.

mod accelerators;
pub(crate) mod arrays;
mod checkpoints;
mod chips;
mod cleaning_up;
mod command;
mod comparing;
mod containers;
mod datasets;
mod documents;
mod elastic;
mod entering;
mod environments;
mod files;
mod gangs;
mod gateway;
mod hosts;
mod hub;
mod lasting_volumes;
mod logs;
mod losses;
pub(crate) mod machines;
mod models;
mod names;
mod new_chip;
mod object_storage;
mod pipelines;
mod places;
mod python;
mod references;
mod refused_services;
mod results;
mod retention;
mod retries;
mod saved_outputs;
mod secrets;
mod serving;
mod shared_folder;
mod sizing;
mod storage;
mod storage_engine;
mod transfers;
mod undelivered;
mod usage;

use e2e::ring::{Ring, RingOptions};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_documents_and_retries_run_on_an_undisturbed_node() {
    let ring = Ring::start(RingOptions { nodes: 1, ..RingOptions::default() }).await.unwrap();
    // The first case reads the cost of all tasks.
    e2e::share!(
        &ring,
        [
            comparing::a_sweep_is_fetched_later_and_sorted_by_its_own_results,
            documents::short_forms_and_an_imported_script_run_and_errors_have_lines,
            command::a_command_runs_with_the_current_folder_and_its_results_come_back,
            references::a_stage_reads_the_version_that_its_own_chain_wrote,
            references::a_version_is_explained_and_made_again_from_its_recipe,
            references::an_array_has_a_log_is_retried_with_changes_and_is_ranked_by_its_elements,
            retries::retries_and_resumed_tasks_start_from_a_kept_checkpoint,
            retries::continuations_are_further_runs_of_the_same_job,
            retries::a_job_that_has_saved_never_starts_over_and_keeps_what_its_run_began_with,
            cleaning_up::one_command_stops_all_of_the_callers_work_and_nobody_elses
        ]
    )
    .await;
}
