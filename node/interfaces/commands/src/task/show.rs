//! Formats plans, explanations and run outcomes as text.

use crate::exit::CliError;
use crate::output::{Column, Kind, Output, column, wide};
use node_api::tasks::{
    CandidateView, ClauseCount, ExplainView, LearnedView, OfferView, PlanView, QueueView, ReasonView, RunView,
    TaskView, TermsView,
};
use serde_json::{Value, json};

pub(crate) const OFFERS: &[Column] = &[
    column("", "mark", Kind::Text),
    column("REGION", "region", Kind::Text),
    column("POOL", "pool", Kind::Text),
    column("CLASS", "class", Kind::Text),
    column("PRICE/H", "price", Kind::Text),
    column("MAX COST", "cost_max", Kind::Text),
    column("START IN", "start_in_ms", Kind::Millis),
    column("FIRMNESS", "firmness", Kind::Text),
    column("RTT", "rtt_ms", Kind::Millis),
    column("ANSWERED", "answered_ms", Kind::Millis),
    column("MOVES", "data_bytes", Kind::Bytes),
    wide("CO2 G/KWH", "carbon_g_per_kwh", Kind::Text),
    column("CREDIT", "terms.credit_score", Kind::Text),
    wide("CREDIT TERM", "terms.credit", Kind::Text),
    column("SCORE", "score", Kind::Text),
];

pub(crate) const REFUSALS: &[Column] = &[
    column("REGION", "region", Kind::Text),
    column("REASON", "reason.code", Kind::Text),
    column("CLAUSE", "clause", Kind::Text),
    column("WHY", "reason.sentence", Kind::Text),
    column("DETAIL", "reason.detail", Kind::Text),
];

pub(crate) const CANDIDATES: &[Column] = &[
    column("REGION", "region", Kind::Text),
    column("POOL", "pool", Kind::Text),
    column("ANSWER", "answer", Kind::Text),
    column("REASON", "reason", Kind::Reason),
    column("PRICE/H", "price", Kind::Text),
    column("RTT", "rtt_ms", Kind::Millis),
    column("CREDIT", "terms.credit_score", Kind::Text),
    wide("CREDIT TERM", "terms.credit", Kind::Text),
    column("SCORE", "score", Kind::Text),
];

/// The command that accepts a plan of the document `file`. It has a placeholder if the document is not in a file. The
/// plan of an array or of a task that must wait holds nothing, and cannot be submitted.
pub(crate) fn accept_command(file: &str, plan: &PlanView) -> String {
    let path = shlex::try_quote(file).ok().filter(|_| !matches!(file, "" | "-"));
    let run = format!("causeway task run {}", path.as_deref().unwrap_or("FILE"));
    if plan.held_for_s == 0 { run } else { format!("{run} --plan {}", plan.id) }
}

/// Formats a plan of the document `file`: every offer, every refusal, and the outcome.
pub(crate) fn plan_text(output: &Output, plan: &PlanView, file: &str) -> Result<String, CliError> {
    let mut out = String::new();
    if !plan.offers.is_empty() {
        out.push_str(&output.list_text(&plan.offers.iter().map(offer_row).collect(), OFFERS, "region")?);
    }
    if !plan.refusals.is_empty() {
        out.push_str(if out.is_empty() { "Refused by\n" } else { "\nRefused by\n" });
        out.push_str(&output.list_text(&json!(plan.refusals), REFUSALS, "region")?);
    }
    out.push_str(unscored(plan.offers.iter().map(|offer| &offer.terms)));
    out.push_str(&kept_out(&plan.clauses));
    if plan.unasked > 0 {
        out.push_str(&format!("Regions not asked because enough better ones were: {}\n", plan.unasked));
    }
    let (id, took, held) = (&plan.id, plan.took_ms, plan.held_for_s);
    let is_project_limit = |reason: &&ReasonView| {
        reason.code == "quota_exceeded" || (reason.code == "budget_exceeded" && reason.detail.contains("project "))
    };
    let line = if plan.feasible && held == 0 {
        format!("\nPlan {id}: would place, decided in {took} ms\nTo run it: {}\n", accept_command(file, plan))
    } else if plan.feasible {
        let take = format!("To run it as planned: {}", accept_command(file, plan));
        format!("\nPlan {id}: would place, decided in {took} ms, held for {held} s\n{take}\n")
    } else if let Some(quota) = plan.reason.as_ref().filter(is_project_limit) {
        format!("\nPlan {id}: the task would not start now: {}. {}\n", quota.detail, quota.next_step)
    } else {
        let (why, next) = plan.reason.as_ref().map_or(("", ""), |reason| (&reason.sentence, &reason.next_step));
        format!("\nPlan {id}: no region would accept the task, decided in {took} ms. {why} {next}\n")
    };
    out.push_str(&line);
    Ok(out)
}

fn offer_row(offer: &OfferView) -> Value {
    let mut row = json!(offer);
    row["mark"] = json!(if offer.chosen { "*" } else { " " });
    row["price"] = json!(price(offer.price_hour_micro, &offer.currency));
    row["cost_max"] = json!(price(offer.cost_max_micro, &offer.currency));
    row
}

fn candidate_row(candidate: &CandidateView) -> Value {
    let mut row = json!(candidate);
    row["price"] = json!(price(candidate.price_hour_micro, &candidate.currency));
    row
}

/// Returns a note if the external scorer was queried but is missing from any of the scores.
fn unscored<'a>(mut terms: impl Iterator<Item = &'a TermsView>) -> &'static str {
    let missing = terms.any(|terms| terms.external_missing);
    if missing { "Ranked without the external scorer: it gave no usable response in time\n" } else { "" }
}

/// Lists how many regions each clause of the task and of its filter excluded, which shows what to relax first.
fn kept_out(clauses: &[ClauseCount]) -> String {
    let in_words = |clause: &ClauseCount| {
        let parts = clause.parts.iter().filter(|part| part.regions != 0);
        let parts: Vec<String> = parts.map(|part| format!("`{}` excludes {}", part.text, part.regions)).collect();
        let whole = format!("{} excludes {}", clause.clause, clause.regions);
        if parts.is_empty() { whole } else { format!("{whole} ({})", parts.join(", ")) }
    };
    let clauses: Vec<String> = clauses.iter().filter(|clause| clause.regions != 0).map(in_words).collect();
    if clauses.is_empty() {
        String::new()
    } else {
        format!("Constraints that exclude regions: {}\n", clauses.join(", "))
    }
}

/// Formats a price given in millionths, rounded up to hundredths: `3.60 CNY`.
pub(super) fn price(micro: u64, currency: &str) -> String {
    let hundredths = micro.div_ceil(10_000);
    format!("{}.{:02} {currency}", hundredths / 100, hundredths % 100)
}

/// Formats one line per ended run. Empty if the task's status already describes its only run.
pub(crate) fn runs_text(task: &TaskView) -> String {
    if task.runs < 2 && task.ended_runs.iter().all(|run| detail_of(run).is_none()) {
        return String::new();
    }
    task.ended_runs.iter().map(run_line).collect()
}

/// The detail of a run's end, unless it only repeats the exit code. A gang's names the first cause's rank and host.
fn detail_of(run: &RunView) -> Option<&str> {
    let detail = run.reason.as_ref()?.detail.as_str();
    let repeats = run.exit_code.is_some_and(|code| detail == format!("exit code {code}"));

    (!detail.is_empty() && !repeats).then_some(detail)
}

/// Formats the outcome of a run: `Run 1 in dalian: exit code 75, exit_nonzero`.
fn run_line(run: &RunView) -> String {
    let ends = [
        run.exit_code.map(|code| format!("exit code {code}")),
        run.signal.map(|signal| format!("signal {signal}")),
        run.reason.as_ref().map(|reason| match detail_of(run) {
            Some(detail) => format!("{} ({detail})", reason.code),
            None => reason.code.clone(),
        }),
        run.logs.is_none().then(|| "its log is lost except for what was copied during the run".to_owned()),
    ];
    let ends: Vec<String> = ends.into_iter().flatten().collect();
    format!("Run {} in {}: {}\n", run.run, run.region, ends.join(", "))
}

/// Formats an explanation: the summary first, then each attempt with all of its regions.
pub(crate) fn explain_text(output: &Output, answer: &ExplainView) -> Result<String, CliError> {
    let mut out = format!("{}\n", answer.summary);
    if !answer.next_step.is_empty() {
        out.push_str(&format!("Next: {}\n", answer.next_step));
    }
    out.extend(answer.queue.as_ref().map(queue_text));
    out.push_str(&kept_out(&answer.clauses));
    out.extend(answer.learned.iter().map(learned_text));
    for attempt in &answer.attempts {
        out.push_str(&format!("\nAttempt {} at {}, {} ms\n", attempt.fence, attempt.at, attempt.took_ms));
        out.extend(attempt.run.as_ref().map(run_line));
        if !attempt.candidates.is_empty() {
            let rows = attempt.candidates.iter().map(candidate_row).collect();
            out.push_str(&output.list_text(&rows, CANDIDATES, "region")?);
        }
        out.push_str(unscored(attempt.candidates.iter().map(|candidate| &candidate.terms)));
        if !attempt.refusals.is_empty() {
            out.push_str("Regions that could not run the task\n");
            out.push_str(&output.list_text(&json!(attempt.refusals), REFUSALS, "region")?);
        }
        for line in &attempt.proposals {
            let who = if line.side == "origin" { "asked" } else { "proposed" };
            out.push_str(&format!("{} {who} in round {}: {}\n", line.region, line.round, line.text));
        }
    }
    Ok(out)
}

/// Formats this node's statistics on a region: run count, expected failure rate and typical ranges.
fn learned_text(region: &LearnedView) -> String {
    let history = match region.runs {
        // Without any run, the failure rate is only the prior and says nothing about this region.
        0 => "no run has ended there yet".to_owned(),
        runs => format!("{runs} runs, estimated failure rate {:.1}%", region.failure_permille as f64 / 10.0),
    };
    let mut text = format!("History of {}: {history}", region.region);
    let figures = [
        ("wait", region.wait_ms_min.zip(region.wait_ms_max), "s", 1e3),
        ("run", region.run_ms_min.zip(region.run_ms_max), "s", 1e3),
        ("transfer speed", region.bytes_per_s_min.zip(region.bytes_per_s_max), "MB/s", 1e6),
    ];
    for (what, range, unit, per) in figures {
        if let Some((min, max)) = range {
            text.push_str(&format!("; {what} {:.1} to {:.1} {unit}", min as f64 / per, max as f64 / per));
        }
    }
    text.push('\n');
    text
}

/// Formats a waiting task's queue position and expected start.
fn queue_text(queue: &QueueView) -> String {
    let mut text = format!("Queue: {} tasks of its project are older or have a higher priority", queue.before);
    if let Some(region) = &queue.region {
        let [min, max, position] = [queue.start_in_s_min, queue.start_in_s_max, queue.position.map(u64::from)]
            .map(|number| number.map(|number| number.to_string()).unwrap_or_default());
        text.push_str(&format!("; {region} expects to start it in {min} to {max} s, after {position} others"));
    }
    text.push('\n');
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::complete;

    #[test]
    fn region_statistics_show_typical_ranges() {
        let mut region: LearnedView = complete(json!({ "region": "dalian", "runs": 12, "failure_permille": 31 }));
        assert_eq!(learned_text(&region), "History of dalian: 12 runs, estimated failure rate 3.1%\n");
        (region.wait_ms_min, region.wait_ms_max) = (Some(200), Some(1_400));
        (region.bytes_per_s_min, region.bytes_per_s_max) = (Some(11_000_000), Some(14_500_000));
        let history = "History of dalian: 12 runs, estimated failure rate 3.1%; wait 0.2 to 1.4 s; transfer speed 11.0 to 14.5 MB/s\n";
        assert_eq!(learned_text(&region), history);
        let none = json!({ "region": "jinhua", "runs": 0, "failure_permille": 50 });
        assert_eq!(learned_text(&complete(none)), "History of jinhua: no run has ended there yet\n");
    }
}
