//! Golden tests, which keep the CLI's output from changing by accident. `golden/` has one file per case.

mod following;
mod nouns;
mod paging;
mod schema;

use super::*;
use crate::output::{Format, Output, age, bytes};
pub(crate) use schema::{complete, reply};
use serde_json::{Value, json};

pub(crate) fn output(format: Format) -> Output {
    let now = "2026-11-24T08:10:00Z".parse().expect("an instant");
    Output { format, quiet: true, color: false, columns: Vec::new(), now }
}

fn golden(name: &str, text: &str) {
    let path = format!("{}/src/golden/{name}", env!("CARGO_MANIFEST_DIR"));
    if std::env::var_os("CAUSEWAY_GOLDEN_WRITE").is_some() {
        std::fs::write(&path, text).expect("writes the golden file");
    }
    let expected = std::fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(text, expected, "{path} differs; if that is meant, run the test with CAUSEWAY_GOLDEN_WRITE=1");
}

fn tasks() -> Value {
    json!({
        "items": [
            {
                "id": "01KBTASK0000000000000000A1", "name": "lu", "state": "succeeded", "reason": null, "origin": "beijing",
                "place": { "region": "guangzhou", "pool": "hpc", "class": "cpu-128" }, "exit_code": 0, "runs": 1,
                "durability": "local", "submitted_at": "2026-11-24T08:07:00Z", "decided_ms": 41, "fence": "1.m1.1",
                "usage": { "cpu_ms": 5300, "wall_ms": 5400, "memory_peak_bytes": 268435456 },
            },
            {
                "id": "01KBTASK0000000000000000B2", "name": "train", "state": "failed", "origin": "beijing", "place": null,
                "reason": { "code": "oom", "detail": "used 1 GiB of 1 GiB", "sentence": "s", "next_step": "n" },
                "exit_code": null, "signal": 9, "runs": 2, "submitted_at": "2026-11-23T02:10:00Z",
            },
        ],
        "total": 2,
    })
}

fn plan() -> Value {
    json!({
        "id": "01KBPLAN0000000000000000A1", "feasible": true, "took_ms": 43, "held_for_s": 60, "unasked": 12,
        "offers": [
            { "region": "dalian", "pool": "h800", "class": "h800-8", "price_hour_micro": 28000000, "currency": "CNY",
              "cost_max_micro": 56000000, "start_in_ms": 0, "firmness": "held", "rtt_ms": 12, "answered_ms": 14, "data_bytes": 0, "score": 212, "chosen": true },
            { "region": "frankfurt", "pool": "h100", "class": "h100-8", "price_hour_micro": 3105000, "currency": "EUR",
              "cost_max_micro": 6210000, "start_in_ms": 1500, "firmness": "estimate", "rtt_ms": 171, "answered_ms": 174, "data_bytes": 21474836480u64,
              "score": 530, "chosen": false },
        ],
        "refusals": [
            { "region": "jinhua", "clause": "chips", "reason": {
                "code": "chip_unavailable", "sentence": "The region has no chip of the asked model or kind.", "detail": "has ASC" } },
        ],
        "clauses": clauses(),
    })
}

fn clauses() -> Value {
    json!([
        { "clause": "filter", "regions": 3, "parts": [
            { "text": "class = IC", "regions": 0 }, { "text": "city = G110100", "regions": 3 }, { "text": "fp16_pflops >= 1", "regions": 1 }] },
        { "clause": "chips", "regions": 1 },
    ])
}

#[test]
fn tables_of_tasks() {
    golden("task_list.txt", &output(Format::Table).list_text(&tasks(), task::COLUMNS, "id").expect("text"));
    golden("task_list_wide.txt", &output(Format::Wide).list_text(&tasks(), task::COLUMNS, "id").expect("text"));
    golden("task_list_name.txt", &output(Format::Name).list_text(&tasks(), task::COLUMNS, "id").expect("text"));
    golden("task_list.yaml", &output(Format::Yaml).list_text(&tasks(), task::COLUMNS, "id").expect("text"));
    let chosen = Output { columns: vec!["name".to_owned(), "STATE".to_owned()], ..output(Format::Table) };
    golden("task_list_columns.txt", &chosen.list_text(&tasks(), task::COLUMNS, "id").expect("text"));
}

#[test]
fn ages_after_a_wait_count_from_the_present() {
    let at_start = Output { now: jiff::Timestamp::UNIX_EPOCH, ..output(Format::Table) };
    assert!(at_start.refreshed().now > at_start.now);
}

#[test]
fn a_plan_shows_offers_and_refusals() {
    let text = task::show::plan_text(&output(Format::Table), &complete(plan()), "my task.yaml").expect("text");
    golden("task_plan.txt", &text);
    assert!(task::show::accept_command("-", &complete(plan())).starts_with("causeway task run FILE --plan "));
    let none = json!({
        "id": "P", "feasible": false, "took_ms": 3, "offers": [], "refusals": plan()["refusals"],
        "reason": { "sentence": "No region of the federation can take the task.", "next_step": "Ask for less." },
    });
    golden("task_plan_none.txt", &task::show::plan_text(&output(Format::Table), &complete(none), "-").expect("text"));
}

#[test]
fn an_explanation_answers_first_and_then_shows_every_region() {
    let answer = json!({
        "summary": "Pending: all fitting servers are taken; asked 2 regions, next round in 4 s.",
        "next_step": "Wait, or ask for a smaller shape.",
        "queue": { "before": 3, "region": "dalian", "position": 2, "start_in_s_min": 40, "start_in_s_max": 95 },
        "attempts": [{
            "fence": "1.m1.2", "at": "2026-11-24T08:09:10Z", "took_ms": 61,
            "candidates": [{ "region": "dalian", "pool": "h800", "answer": "declined", "rtt_ms": 12, "score": 212,
                "reason": { "code": "no_capacity_now" }, "price_hour_micro": 28000000, "currency": "CNY" }],
            "refusals": plan()["refusals"],
            "proposals": [{ "region": "dalian", "round": 1, "side": "region", "text": "later: 2 queued ahead, in 40 to 95 s" }],
        }, {
            "fence": "1.m1.1", "at": "2026-11-24T08:08:10Z", "took_ms": 40, "candidates": [], "refusals": [], "proposals": [],
            "run": { "run": 1, "region": "jinhua", "exit_code": 75, "reason": { "code": "exit_nonzero" }, "logs": [] },
        }],
        "clauses": clauses(),
    });
    golden("task_explain.txt", &task::show::explain_text(&output(Format::Table), &complete(answer)).expect("text"));
}

#[test]
fn a_status_names_the_rank_and_host_of_the_first_cause() {
    let reason = json!({ "code": "oom", "fault": "submitter", "detail": "rank 5: out of memory (on gpu-17)" });
    let run = json!({ "run": 1, "region": "dalian", "reason": reason, "logs": [] });
    assert_eq!(
        task::show::runs_text(&complete(json!({ "runs": 1, "ended_runs": [run] }))),
        "Run 1 in dalian: oom (rank 5: out of memory (on gpu-17))\n"
    );
}

#[test]
fn a_status_shows_each_run_and_whether_its_log_is_lost() {
    let lost = json!({ "run": 1, "region": "dalian", "reason": { "code": "run_lost" }, "logs": null });
    let done = json!({ "run": 2, "region": "jinhua", "exit_code": 0, "reason": null, "logs": [] });
    let task = json!({ "runs": 2, "ended_runs": [lost, done] });
    assert_eq!(
        task::show::runs_text(&complete(task)),
        "Run 1 in dalian: run_lost, its log is lost except for what was copied during the run\nRun 2 in jinhua: exit code 0\n"
    );
    assert_eq!(
        task::show::runs_text(&complete(json!({ "runs": 1, "ended_runs": [done] }))),
        "",
        "the status already shows the only run"
    );
}

#[test]
fn events_are_one_line_each() {
    let event = json!({
        "seq": 3, "at": "2026-11-24T08:00:01.250Z", "kind": "declined", "state": "placing", "region": "dalian",
        "pool": null, "detail": "0 of 8 free", "reason": { "code": "no_capacity_now" }, "actor": "region:dalian",
    });
    golden("task_event.txt", &task::follow::event_line(&complete(event)));
    for (at, clock) in
        [("08:00:01Z", "08:00:01.000"), ("08:00:01.25Z", "08:00:01.250"), ("08:00:01.257Z", "08:00:01.257")]
    {
        let line = task::follow::event_line(&complete(json!({ "at": format!("2026-11-24T{at}"), "kind": "bound" })));
        assert_eq!(line, format!("{clock}  bound\n"));
    }
}

#[test]
fn a_time_without_a_unit_is_in_seconds() {
    for (text, ms) in [("5", 5_000), ("250ms", 250), ("5m", 300_000), ("1h30m", 5_400_000)] {
        assert_eq!(duration(text), Ok(Duration::from_millis(ms)), "{text}");
    }
    for text in ["", "0", "0s", "-5", "5 parsecs"] {
        let error = duration(text).expect_err(text);
        assert!(error.contains("seconds") && error.contains("5m"), "{error}");
    }
}

#[test]
fn pools_have_one_row_for_each_class() {
    let pool: node_api::pools::PoolView = complete(json!({
        "region": "dalian", "name": "h800", "class": "IC", "firmness": "held", "backend": "local", "cordoned": true,
        "draining": false, "stale": false, "age_ms": 0, "currency": "CNY", "chip_hour_micro": 28000000,
        "cpu_core_hour_micro": 120000, "memory_gib_hour_micro": 12500, "carbon_g_per_kwh": 320,
        "classes": [{ "name": "h800-8", "servers": 4, "chip_model": "NVH800S80",
            "total": { "cpu_milli": 512000, "memory_bytes": 4398046511104_u64, "chip_milli": 32000 },
            "free": { "cpu_milli": 500500, "memory_bytes": 4294967296_u64, "chip_milli": 31500 },
            "largest_fit": { "chip_milli": 8000 } },
            { "name": "plain", "servers": 1, "total": { "cpu_milli": 64000, "chip_milli": 0 } }],
    }));
    let pools = [pool.into()];
    golden(
        "pool_list.txt",
        &output(Format::Table).list_text(&pool::by_class(&pools, None), pool::COLUMNS, "name").expect("text"),
    );
    let prices = ["servers", "price/h", "core/h", "gib/h", "co2 g/kwh"].map(str::to_owned).to_vec();
    let chosen = Output { columns: prices, ..output(Format::Table) };
    golden(
        "pool_list_prices.txt",
        &chosen.list_text(&pool::by_class(&pools, None), pool::COLUMNS, "name").expect("text"),
    );
}

#[test]
fn a_run_is_shown_with_the_whole_id_of_its_task() {
    let id = "01KBTASK0000000000000000A1";
    let runs = json!({ "items": [{ "task": id, "origin": "beijing", "phase": "started", "class": "h800-8" }] });
    let text = output(Format::Table).list_text(&runs, pool::RUNS, "task").expect("text");
    assert!(text.contains(id), "{text}");
}

#[test]
fn an_unknown_column_is_a_usage_error_that_lists_the_known_ones() {
    let chosen = Output { columns: vec!["size".to_owned()], ..output(Format::Table) };
    let error = chosen.list_text(&tasks(), task::COLUMNS, "id").expect_err("refused");
    assert_eq!(error.exit(), Exit::Usage);
    assert!(error.to_string().contains("STATE"), "{error}");
}

#[test]
fn ages_and_sizes_are_human_readable() {
    assert_eq!([age(0), age(119), age(120), age(7200), age(172_800)], ["0s", "119s", "2m", "2h", "2d"]);
    assert_eq!([bytes(0), bytes(1023), bytes(1536), bytes(1 << 30)], ["0 B", "1023 B", "1.5 KiB", "1 GiB"]);
}

#[test]
fn problems_have_stable_exit_codes() {
    use node_api::problem::{ApiError, Code};
    let exit = |code: Code| {
        CliError::Problem(Box::new(ApiError::new(code, "x").into_problem("/", String::new(), "beijing"))).exit()
    };
    for (code, expected) in [
        (Code::InvalidParameter, Exit::Usage),
        (Code::Unauthenticated, Exit::Denied),
        (Code::Denied, Exit::Denied),
        (Code::NotFound, Exit::NotFound),
        (Code::Conflict, Exit::Conflict),
        (Code::StaleRevision, Exit::Conflict),
        (Code::Invalid, Exit::Failed),
        (Code::Busy, Exit::Unavailable),
        (Code::Overloaded, Exit::Unavailable),
        (Code::Internal, Exit::Failed),
    ] {
        assert_eq!(exit(code), expected, "{code:?}");
    }
    let mut problem = ApiError::new(Code::Internal, "x").into_problem("/", String::new(), "");
    problem.status = 502;
    assert_eq!(
        CliError::Problem(Box::new(problem)).exit(),
        Exit::Unavailable,
        "a proxy's response while the node restarts"
    );
}

#[test]
fn a_hint_refers_to_the_command_line_not_the_api() {
    use node_api::problem::{ApiError, Code};
    let hint = |code| CliError::Problem(Box::new(ApiError::new(code, "x").into_problem("/", String::new(), ""))).hint();
    assert!(hint(Code::Unauthenticated).is_some_and(|hint| hint.contains("--api-key-file")));
    assert!(hint(Code::Unavailable).is_some_and(|hint| hint.starts_with("Retry later.")));
    assert!(hint(Code::InvalidParameter).is_some_and(|hint| hint.contains("--help")));
}

#[test]
fn a_configuration_selects_its_own_node_regardless_of_the_environment() {
    let wanted = Wanted { region: Some("beijing".to_owned()), ..Wanted::default() };
    let context = Context {
        output: output(Format::Table),
        wanted,
        selector: Default::default(),
        timeout: None,
        region_flag: None,
        remote_flag: None,
        project: None,
    };
    let error = context.on(Path::new("/nowhere")).target().expect_err("none runs there");
    assert_eq!(error.to_string(), "no node runs on the data folder /nowhere");
}

#[test]
fn a_timeout_is_printed_as_it_was_given() {
    let message = |ms| CliError::TimedOut { what: "it".to_owned(), limit: Duration::from_millis(ms) }.to_string();
    assert_eq!([message(250), message(90_000)], ["it took longer than 250ms", "it took longer than 1m30s"]);
    let hint = CliError::TimedOut { what: "it".to_owned(), limit: Duration::from_secs(1) }.hint();
    assert!(hint.is_some_and(|hint| hint.contains("continues")), "the hint must say that the task was not stopped");
}

#[test]
fn a_timed_out_submission_may_be_accepted_but_a_refused_one_is_not() {
    use node_api::problem::{ApiError, Code};
    let problem =
        |code| CliError::Problem(Box::new(ApiError::new(code, "x").into_problem("/", String::new(), "beijing")));
    assert!(task::submit::may_be_taken(&CliError::TimedOut {
        what: "the request".to_owned(),
        limit: Duration::from_secs(35)
    }));
    assert!(task::submit::may_be_taken(&problem(Code::Timeout)));
    assert!(!task::submit::may_be_taken(&problem(Code::Busy)) && !task::submit::may_be_taken(&problem(Code::DiskFull)));
}

#[test]
fn a_generated_idempotency_key_names_its_origin() {
    let key = || task::submit::new_key(Some(&complete(json!({ "id": "m7", "region": "dalian" }))));
    assert!(key().starts_with("origin:m7:"), "{}", key());
    assert_ne!(key(), key());
}
