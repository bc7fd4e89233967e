//! Scores for the negotiator, and scores, histories and the formula for people.

use crate::store::{self, State, is_adverse};
use crate::{Credit, appeals, internal, now};
use consensus_core::negotiation::{CreditScores, Input, Negotiator};
use consensus_credit::formula::{self, Effect, NEWCOMER};
use consensus_credit::rating::median;
use consensus_credit::{Citation, Entry, Kind, Subject};
use consensus_store::Records;
use cpi::ids::MemberId;
use node_api::credit::{
    CreditCitation, CreditCount, CreditEntry, CreditFormula, CreditHistoryQuery, CreditKind, CreditRating, CreditScore,
};
use node_api::page::{Page, PageRequest};
use node_api::problem::{ApiError, Code};
use node_api::time::rfc3339;
use node_http::caller::Caller;
use node_membership::known::KnownMembers;
use node_supply::plugins::Plugins;
use node_telemetry::spawn::spawn_blocking;
use std::collections::BTreeSet;
use std::time::Duration;

/// Interval for noticing decay, new members and new pools. New evidence is passed on at once.
const REFRESH_EVERY: Duration = Duration::from_secs(2);
const PAUSE_PER_MEMBER: Duration = Duration::from_millis(50);
/// Entries read at once, and at most for one page. A filtered page can therefore be short although more entries match.
const SCAN_ROWS: (usize, usize) = (256, 16_384);

pub(crate) fn active(members: &KnownMembers) -> BTreeSet<MemberId> {
    members.load().iter().filter(|(_, member)| member.active).map(|(id, _)| *id).collect()
}

fn scores(state: &State, me: MemberId, members: &KnownMembers, plugins: &Plugins) -> CreditScores {
    let (now, stored) = (now(), plugins.stored());
    let score = |partner: &String| state.ledger.own_score(now, &Subject::Partner(partner.into()));
    CreditScores {
        members: state.ledger.member_scores(now, me, &active(members), &state.ratings),
        pools: stored.partners.iter().map(|(pool, partner)| (pool.clone(), score(partner))).collect(),
    }
}

/// The scores with which the negotiator starts, so that the minimum holds from its first placement. Blocking.
pub fn stored_scores(
    records: &Records,
    (me, federation): (MemberId, &[u8; 32]),
    members: &KnownMembers,
    plugins: &Plugins,
) -> Result<Input, ApiError> {
    Ok(Input::Credit(scores(&State::load(records, federation, now())?, me, members, plugins)))
}

fn citation_view(citation: Citation) -> CreditCitation {
    match citation {
        Citation::Run(run) => {
            CreditCitation { kind: "task".to_owned(), id: run.task.to_string(), fence: Some(run.fence.to_string()) }
        }
        Citation::Record { kind, id } => CreditCitation { kind: kind.into(), id, fence: None },
    }
}

/// Removes the other subject's name and score from a probation.
fn hide_others(entry: &mut Entry) {
    if entry.evidence.kind == Kind::Probation {
        "joined after another provider with a low score became inactive".clone_into(&mut entry.evidence.detail);
        entry.evidence.citations.clear();
    }
}

impl Credit {
    pub(crate) fn negotiator_scores(&self) -> CreditScores {
        scores(&self.state(), self.parts.me, &self.parts.members, &self.parts.plugins)
    }

    pub(crate) async fn feed_negotiator(&self) {
        let (mut changes, mut sent) = (self.changes(), None);
        loop {
            let scores = self.negotiator_scores();
            if sent.as_ref() != Some(&scores)
                && self.parts.negotiation.feed(Input::Credit(scores.clone())).await.is_ok()
            {
                sent = Some(scores);
            }
            // Each member sends changes, and the scores take time in the square of the members.
            let pause = (PAUSE_PER_MEMBER * self.parts.members.load().len() as u32).min(REFRESH_EVERY);
            let earliest = tokio::time::sleep(pause);
            let _ = tokio::time::timeout(REFRESH_EVERY, changes.changed()).await;
            earliest.await;
        }
    }

    /// The score below which this region places no work. It can change at run time.
    pub(crate) async fn minimum(&self) -> Result<u32, ApiError> {
        Ok(self.parts.negotiation.inspect(Negotiator::credit_min).await?)
    }

    pub(crate) fn score(&self, subject: &Subject, minimum: u32) -> CreditScore {
        let (state, now, me) = (self.state(), now(), self.parts.me);
        let points = state.ledger.points(now, subject);
        let (own_score, mut ratings, mut member, mut aggregate) = (points.score(NEWCOMER), Vec::new(), None, None);
        if let Subject::Member(rated) = *subject {
            let members = self.active_members();
            let mut votes = state.ratings.votes(now, me, own_score, rated, &members);
            if rated == me {
                // The last vote is this region's own.
                votes.pop();
            }
            ratings.extend(members.iter().filter_map(|rater| {
                let score = state.ratings.rating(now, *rater, rated)?;
                Some(CreditRating { region: self.parts.members.region(*rater), score })
            }));
            (member, aggregate) = (Some(rated.to_string()), Some(median(votes)));
        }
        let score = points.score(aggregate.unwrap_or(NEWCOMER));
        let counts = state.ledger.tally(subject).map(|tally| tally.counts(now)).unwrap_or_default();
        CreditScore {
            subject: self.name(subject),
            member,
            holder: self.region(),
            score,
            own_score,
            aggregate,
            good_milli: points.good_milli,
            bad_milli: points.bad_milli,
            below_minimum: u32::from(score) < minimum && *subject != Subject::Member(me),
            evidence: counts
                .into_iter()
                .map(|(kind, count)| CreditCount { kind: kind.as_str().to_owned(), count })
                .collect(),
            ratings,
        }
    }

    /// The scores of the other members and of the partners that the caller may read, sorted by name.
    pub(crate) fn scores(&self, caller: &Caller, minimum: u32) -> Vec<CreditScore> {
        let members = self.parts.members.load();
        let members = members.keys().filter(|member| **member != self.parts.me).map(|member| Subject::Member(*member));
        let partners = self.parts.intake.partner_states().into_keys().map(|name| Subject::Partner(name.into()));
        let visible = members.chain(partners).filter(|subject| self.may_read_score(caller, subject));
        let mut all: Vec<_> =
            visible.map(|subject| CreditScore { ratings: Vec::new(), ..self.score(&subject, minimum) }).collect();
        all.sort_by(|a, b| a.subject.cmp(&b.subject));
        all
    }

    fn entry_view(&self, state: &State, number: u64, entry: Entry) -> CreditEntry {
        let sign = if is_adverse(&entry) { -1 } else { 1 };
        let Entry { evidence, score_before, score_after, is_void } = entry;
        CreditEntry {
            number,
            at: rfc3339(evidence.at),
            kind: evidence.kind.as_str().to_owned(),
            count: evidence.count,
            points: sign * evidence.kind.points().1.cast_signed() * i64::from(evidence.count),
            score_before,
            score_after,
            detail: evidence.detail,
            citations: evidence.citations.into_iter().map(citation_view).collect(),
            void: is_void,
            appeal: state.appeals.get(&appeals::id(self.parts.me, number)).map(|appeal| appeal.view.state),
        }
    }

    /// A page of a subject's entries, newest first. They name other subjects only if the reader `may_read_others`.
    pub(crate) async fn history(
        &self,
        subject: Subject,
        query: CreditHistoryQuery,
        may_read_others: bool,
    ) -> Result<Page<CreditEntry>, ApiError> {
        let (this, only_adverse) = (self.clone(), query.adverse.unwrap_or(false));
        let page =
            PageRequest::new(query.limit, query.page_token.as_deref(), &format!("credit {subject} {only_adverse}"))?;
        let bad_token = |_| ApiError::new(Code::InvalidPageToken, "`page_token` was not given by this list");
        let after = page.after.as_deref().map(<[u8; 8]>::try_from).transpose().map_err(bad_token)?;
        let read = move || {
            let (state, mut items, mut last) = (this.state(), Vec::new(), after.map_or(u64::MAX, u64::from_be_bytes));
            for _ in 0..SCAN_ROWS.1 / SCAN_ROWS.0 {
                let rows = store::entries(&this.parts.records, &subject, last.saturating_sub(1), SCAN_ROWS.0)?;
                let is_last = rows.len() < SCAN_ROWS.0;
                for (number, mut entry) in rows {
                    if !only_adverse || is_adverse(&entry) {
                        if items.len() == page.limit {
                            return Ok(Page {
                                items,
                                next_page_token: Some(page.token(&last.to_be_bytes())),
                                total: None,
                            });
                        }
                        if !may_read_others {
                            hide_others(&mut entry);
                        }
                        items.push(this.entry_view(&state, number, entry));
                    }
                    last = number;
                }
                if is_last {
                    return Ok(Page { items, next_page_token: None, total: None });
                }
            }
            Ok(Page { items, next_page_token: Some(page.token(&last.to_be_bytes())), total: None })
        };
        spawn_blocking(read).await.map_err(internal)?
    }

    pub(crate) fn formula(minimum: u32) -> CreditFormula {
        let kind = |kind: Kind| {
            let (effect, points) = kind.points();
            let effect = match effect {
                Effect::Good => "good",
                Effect::Run => "run",
                Effect::Penalty => "penalty",
            };
            CreditKind { kind: kind.as_str().to_owned(), effect: effect.to_owned(), points }
        };
        let (best, prior) = (formula::SCORE_MAX, formula::PRIOR_POINTS);
        CreditFormula {
            formula: format!("({best} * good + {prior} * aggregate) / (good + bad + {prior})"),
            newcomer: NEWCOMER,
            prior_points: prior,
            half_life_days: formula::HALF_LIFE_DAYS,
            horizon_days: formula::HORIZON_DAYS,
            good_points_day_max: formula::GOOD_POINTS_DAY_MAX,
            run_points_day_max: formula::RUN_POINTS_DAY_MAX,
            penalty_points_day_max: formula::PENALTY_POINTS_DAY_MAX,
            minimum,
            kinds: Kind::ALL.map(kind).into(),
        }
    }
}
