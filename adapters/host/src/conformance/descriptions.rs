//! Descriptions of the cases, for the results page. Case ids are stable, because results files and the list of
//! exceptions contain them.

/// Describes the case `id`. Most ids are clear enough once their underscores are replaced.
pub(super) fn describe(id: &str) -> String {
    let description = match id {
        "a_run_ends_and_says_so" => "a run ends and reports its end",
        "the_same_key_is_the_same_run" => "submitting a key twice starts one run",
        "an_exit_code_is_kept" => "the exit code is reported",
        "a_run_over_its_time_is_ended" => "a run is stopped at its time limit",
        "a_lapsed_lease_freezes_and_a_renewal_thaws" => "an expired lease freezes a run and a renewal resumes it",
        "nothing_is_known_of_an_unknown_run" => "an unknown run is reported as unknown",
        "many_runs_at_once_keep_their_own_ends" => "concurrent runs each report their own result",
        "a_long_log_is_whole" => "a long log is returned in full",
        "a_log_without_a_newline_and_an_empty_one" => {
            "an empty log and one without a final newline are returned unchanged"
        }
        "odd_characters_in_a_log" => "control and non-ASCII characters in a log are preserved",
        "an_empty_output_is_an_output" => "an empty file counts as an output",
        "an_ended_run_is_not_renewed_into_life" => "a renewal does not restart an ended run",
        "every_subscriber_hears_of_the_end" => "every subscriber receives the end event",
        "usage_is_told" => "resource usage is reported",
        "work_is_found_again_after_a_kill" => "runs are found again after the adapter is killed",
        "a_backend_that_stalls_loses_and_doubles_nothing" => "a stalled backend neither loses nor duplicates runs",
        "events_and_status_tell_the_same_end" => "events and status report the same result",
        "a_run_that_its_platform_lost_does_not_run_for_ever" => "a run that the platform lost is reported as ended",
        "more_than_any_server_has_is_refused" => "a run larger than any server is refused",
        "what_it_cannot_is_refused_as_unsupported" => "a missing capability is refused as unsupported",
        "a_gang_runs_whole_or_not_at_all" => "all ranks of a gang start, or none",
        "every_server_of_the_pool_is_told_once" => "the inventory lists every server of the pool once",
        "a_followed_inventory_tells_changes" => "a followed inventory reports changes",
        "a_reservation_lapses_by_itself" => "a reservation expires",
        "more_than_there_is_is_refused" => "a reservation beyond the capacity is refused",
        "the_same_tag_is_the_same_machine" => "provisioning a tag twice creates one machine",
        "a_machine_is_changed_and_switched" => "a machine is resized, stopped and started",
        "nothing_is_known_of_an_unknown_machine" => "an unknown machine is reported as unknown",
        _ => return id.replace('_', " "),
    };
    description.to_owned()
}
