//! Builds the `explain` view: a one-sentence summary, and each region that was asked with its response.

use super::plans::{clause_counts, refusal_view, terms_view};
use crate::negotiation::QueueState;
use consensus_core::negotiation::{Answer, Counter, Decision, Experience, Line, Ranked, Side, price_in_words};
use cpi::filter::Filter;
use cpi::ids::MemberId;
use cpi::reason::ReasonCode;
use node_api::tasks::{
    AttemptView, CandidateView, ExplainView, LearnedView, ProposalView, QueueView, ReasonView, TaskView,
};
use node_api::time::rfc3339;
use node_membership::known::KnownMembers;

/// Explains a task from its `decisions`, newest first. `filter` is the task's placement filter; `learned` holds the
/// statistics observed for the newest decision's candidates.
pub fn explain_view(
    task: &TaskView,
    decisions: &[Decision],
    queue: Option<QueueState>,
    filter: Option<&Filter>,
    learned: &[(MemberId, Experience)],
    members: &KnownMembers,
) -> ExplainView {
    let attempts: Vec<AttemptView> = decisions
        .iter()
        .map(|decision| AttemptView {
            fence: decision.fence.to_string(),
            at: rfc3339(decision.at),
            took_ms: decision.took_ms,
            candidates: decision.candidates.iter().map(|c| candidate_view(c, members)).collect(),
            refusals: decision.refusals.iter().map(|r| refusal_view(r, members)).collect(),
            proposals: decision.transcript.iter().map(|line| proposal_view(line, members)).collect(),
            run: task.ended_runs.iter().find(|run| run.fence == decision.fence.to_string()).cloned(),
        })
        .collect();
    let next_step = match (&task.reason, task.state.as_str()) {
        (Some(reason), _) => reason.next_step.clone(),
        (None, "succeeded") => "List its outputs with `causeway task artifacts`.".to_owned(),
        (None, "running") => "Follow its log with `causeway task logs -f`.".to_owned(),
        _ => "No action is needed; `causeway task events` shows its progress.".to_owned(),
    };
    ExplainView {
        id: task.id.clone(),
        state: task.state.clone(),
        summary: summary(task, decisions, members),
        reason: task.reason.clone(),
        next_step,
        queue: queue.map(|queue| queue_view(&queue, members)),
        attempts,
        clauses: decisions.first().map(|d| clause_counts(&d.refusals, filter)).unwrap_or_default(),
        learned: learned.iter().map(|(member, known)| learned_view(members.region(*member), known)).collect(),
        weights: None,
    }
}

/// The reason of a task whose run waits on its platform.
pub(super) fn platform_wait(reason: cpi::reason::Reason) -> ReasonView {
    let mut view = ReasonView::from(&reason);
    if reason.code == ReasonCode::Queued {
        view.sentence = "The pool's platform has not started the run yet.".to_owned();
        view.next_step =
            "No action needed: the wait is free of charge, and the task moves if it lasts too long.".to_owned();
    }
    view
}

/// The reason of a task whose run waits for a store.
pub(super) fn store_wait(reason: cpi::reason::Reason) -> ReasonView {
    let mut view = ReasonView::from(&reason);
    view.sentence = "A store that has the task's files is unavailable.".to_owned();
    view.next_step =
        "The task goes on when the store is back, and the wait is free. Its operator has an alert.".to_owned();
    view
}

fn learned_view(region: String, known: &Experience) -> LearnedView {
    let per_s = known.bytes_per_ms.map(|(low, high)| (low.saturating_mul(1000), high.saturating_mul(1000)));
    LearnedView {
        region,
        runs: known.ends,
        failure_permille: known.failure_permille,
        wait_ms_min: known.wait_ms.map(|(low, _)| low),
        wait_ms_max: known.wait_ms.map(|(_, high)| high),
        run_ms_min: known.run_ms.map(|(low, _)| low),
        run_ms_max: known.run_ms.map(|(_, high)| high),
        bytes_per_s_min: per_s.map(|(low, _)| low),
        bytes_per_s_max: per_s.map(|(_, high)| high),
    }
}

fn summary(task: &TaskView, decisions: &[Decision], members: &KnownMembers) -> String {
    let place = task.place.as_ref().map(|p| format!("{}, pool {}", p.region, p.pool)).unwrap_or_default();
    let why = task.reason.as_ref().map(|reason| {
        if reason.detail.is_empty() {
            reason.sentence.clone()
        } else {
            format!("{} ({})", reason.sentence, reason.detail)
        }
    });
    let chosen = decisions.iter().find_map(|decision| {
        let chosen = decision.candidates.iter().position(|c| c.answer == Answer::Chosen)?;
        let better = decision.candidates[..chosen].iter().map(|c| members.region(c.member)).collect::<Vec<_>>();
        Some(why_chosen(&better, decision.candidates.len()))
    });
    let chosen = chosen.unwrap_or_default();
    let is_wait = |reason: &ReasonView| {
        reason.code == ReasonCode::Queued.code()
            || (task.state == "staging" && reason.code == ReasonCode::AdapterDown.code())
    };
    match task.state.as_str() {
        "pending" => {
            let asked = decisions.first().map_or(0, |d| d.candidates.len());
            let refused = decisions.first().map_or(0, |d| d.refusals.len());
            let is_queued = task.reason.as_ref().is_some_and(|reason| reason.code == ReasonCode::Queued.code());
            match why.filter(|_| !is_queued) {
                Some(why) if decisions.is_empty() => format!("It is waiting: {why}"),
                Some(why) => {
                    format!("It is waiting: {why} The last attempt had {asked} candidates and {refused} refusals.")
                }
                None => match task.reason.as_ref().filter(|reason| !reason.detail.is_empty()) {
                    Some(reason) => format!("It is queued: {}.", reason.detail.trim_end_matches('.')),
                    None => "It is queued: this node is placing other tasks first.".to_owned(),
                },
            }
        }
        "placing" => "Regions are being asked for offers.".to_owned(),
        "staging" => match task.reason.as_ref().filter(|reason| is_wait(reason)) {
            Some(wait) => format!("It is placed in {place}{chosen}; it is {}.", wait.detail.trim_end_matches('.')),
            None => format!("It is placed in {place}{chosen}; its command has not started yet."),
        },
        "running" => format!("It runs in {place}{chosen}."),
        "finishing" if super::storage::waits_for_space(task) => {
            format!("It ended in {place}. {}", why.unwrap_or_default())
        }
        "finishing" => format!("It ended in {place}; its results are being transferred to this node."),
        "succeeded" => format!("It ran in {place}{chosen}, and its results are here."),
        "cancelled" => "It was cancelled.".to_owned(),
        _ => match (why, task.place.is_some()) {
            (Some(why), true) => format!("It failed in {place}: {why}"),
            (Some(why), false) => format!("It was not placed: {why}"),
            (None, _) => "It ended.".to_owned(),
        },
    }
}

/// The clause that follows a task's place in the summary. `better` lists the regions that ranked higher.
fn why_chosen(better: &[String], candidates: usize) -> String {
    match (better.is_empty(), candidates) {
        // The decision of a planned task lists only the plan's choice, however many offers the plan had.
        (true, 1) => String::new(),
        (true, _) => format!(": the best of {candidates} candidates"),
        (false, _) => format!(": after {} could not take it", better.join(", ")),
    }
}

fn queue_view(queue: &QueueState, members: &KnownMembers) -> QueueView {
    let first = queue.first.as_ref();
    QueueView {
        before: queue.before as u64,
        region: first.map(|first| members.region(first.member)),
        position: first.map(|first| first.position),
        start_in_s_min: first.map(|first| first.low_ms / 1000),
        start_in_s_max: first.map(|first| first.high_ms.div_ceil(1000)),
    }
}

fn proposal_view(line: &Line, members: &KnownMembers) -> ProposalView {
    let text = match (&line.counter, line.price_hour_micro) {
        (Some(Counter::Later { position, high_ms: 0, .. }), _) => {
            format!("later: {position} queued ahead, start time unknown")
        }
        (Some(Counter::Later { position, low_ms, high_ms }), _) => {
            format!("later: {position} queued ahead, in {} to {} s", low_ms / 1000, high_ms.div_ceil(1000))
        }
        (Some(Counter::Less { target }), _) => {
            format!("variant {} of the task, in {}/{}", target.variant, target.pool, target.class)
        }
        (Some(Counter::Dearer { price_hour_micro }), _) => format!("at {}", price_in_words(*price_hour_micro, "")),
        (None, Some(limit)) => format!("at most {}", price_in_words(limit, "")),
        (None, None) => "an offer".to_owned(),
    };
    let side = if line.side == Side::Origin { "origin" } else { "region" };
    ProposalView { region: members.region(line.member), round: line.round, side: side.to_owned(), text }
}

fn candidate_view(ranked: &Ranked, members: &KnownMembers) -> CandidateView {
    let (answer, reason) = match &ranked.answer {
        Answer::NotAsked => ("not_asked", None),
        Answer::Asked => ("asked", None),
        Answer::Offered => ("offered", None),
        Answer::Declined(reason) => ("declined", Some(reason.into())),
        Answer::TimedOut => ("timed_out", None),
        Answer::Chosen => ("chosen", None),
    };
    let target = ranked.targets.first();
    CandidateView {
        region: members.region(ranked.member),
        member: ranked.member.to_string(),
        pool: target.map(|t| t.pool.clone()).unwrap_or_default().to_string(),
        class: target.map(|t| t.class.clone()).unwrap_or_default().to_string(),
        score: ranked.score,
        terms: terms_view(&ranked.terms),
        price_hour_micro: ranked.price_hour_micro,
        currency: ranked.currency.to_string(),
        rtt_ms: ranked.rtt_ms,
        answer: answer.to_owned(),
        reason,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_recorded_candidate_is_not_called_the_only_one() {
        assert_eq!(why_chosen(&[], 1), "");
        assert_eq!(why_chosen(&[], 2), ": the best of 2 candidates");
        assert_eq!(why_chosen(&["jinhua".to_owned()], 2), ": after jinhua could not take it");
    }
}
