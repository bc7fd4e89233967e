//! Tests of a single provider: repeated asks, releases, restarts between offer and award, quotas and contention.

use consensus_base::time::{Monotonic, Now, Timestamp};
use consensus_core::negotiation::{
    Action, Ask, AskMode, Attempt, Award, Input, Limits, Message, NegotiationConfig, Negotiator, Offer, Restored,
    Target,
};
use cpi::dictionary::Dictionary;
use cpi::ids::{Epoch, Fence, MemberId};
use cpi::reason::ReasonCode;
use netsim::testing::{gpu_task, place, pool, submission, task_id};

const ME: MemberId = MemberId(1);
const ORIGIN: MemberId = MemberId(2);
const OTHER: MemberId = MemberId(3);

struct Provider {
    machine: Negotiator,
    now_ms: u64,
}

fn fence(attempt: u32) -> Fence {
    Fence { epoch: Epoch { counter: 1, member: ORIGIN }, attempt }
}

impl Provider {
    fn new(incarnation: u64, config: NegotiationConfig) -> Self {
        let mut machine = Negotiator::new(ME, incarnation, config, Dictionary::first(), 7);
        let now = Now::default();
        machine.restore(now, Restored::default());
        machine.handle(now, Input::Pools(vec![pool("gpu", 1, 8)]));
        for (index, member) in [ME, ORIGIN, OTHER].into_iter().enumerate() {
            machine.handle(now, Input::Member { member, place: place(index), active: true });
        }
        Self { machine, now_ms: 0 }
    }

    fn now(&self) -> Now {
        Now { mono: Monotonic(self.now_ms), wall: Timestamp(self.now_ms) }
    }

    fn receive(&mut self, from: MemberId, message: Message) -> Vec<(MemberId, Message)> {
        self.machine.handle(self.now(), Input::Message { from, message });
        self.drain_sent()
    }

    fn wait(&mut self, ms: u64) -> Vec<(MemberId, Message)> {
        self.now_ms += ms;
        self.machine.handle_timeout(self.now());
        self.drain_sent()
    }

    fn drain_sent(&mut self) -> Vec<(MemberId, Message)> {
        let mut sent = Vec::new();
        while let Some(action) = self.machine.poll_action() {
            if let Action::Send { to, message, .. } = action {
                sent.push((to, message));
            }
        }
        assert!(self.machine.provider().is_sound());
        sent
    }

    fn free_chips(&self) -> u64 {
        self.machine.provider().capacity().free(0, 0).chip_milli / 1000
    }
}

fn ask(n: u64, attempt: u32, chips: u32, mode: AskMode) -> Ask {
    let submission = submission(n, &gpu_task(chips));
    Ask {
        task: task_id(n),
        fence: fence(attempt),
        need: submission.need,
        targets: vec![Target { variant: 0, pool: "gpu".into(), class: "s".into() }],
        limits: Limits::default(),
        mode,
        ttl_ms: 1_000,
        round: 1,
        document: (mode == AskMode::CommitIf).then_some(submission.document),
        custodians: vec![MemberId(1)],
        details: Default::default(),
    }
}

fn asked(n: u64, chips: u32, mode: AskMode) -> Message {
    Message::Ask(Box::new(ask(n, 1, chips, mode)))
}

/// Rewrites an ask so that it comes from the other origin, under that origin's fence.
fn others(message: Message) -> Message {
    let Message::Ask(mut ask) = message else { panic!("only asks are repeated") };
    ask.fence.epoch.member = OTHER;
    Message::Ask(ask)
}

fn offer(sent: &[(MemberId, Message)]) -> Offer {
    match sent {
        [(_, Message::Offer(offer))] => (**offer).clone(),
        other => panic!("expected one offer, found {other:?}"),
    }
}

fn award(n: u64, chips: u32, offer: &Offer) -> Message {
    let submission = submission(n, &gpu_task(chips));
    Message::Award(Box::new(Award {
        task: offer.task,
        fence: offer.fence,
        offer: offer.offer,
        incarnation: offer.incarnation,
        target: offer.target.clone(),
        need: submission.need,
        limits: Limits { price_hour_micro_max: Some(offer.price_hour_micro), start_in_ms_max: None },
        document: submission.document,
        custodians: vec![MemberId(1)],
        min_release: Default::default(),
        profile: Default::default(),
    }))
}

fn declined(sent: &[(MemberId, Message)]) -> ReasonCode {
    match sent {
        [(_, Message::Decline(decline))] => decline.reason.code,
        other => panic!("expected one decline, found {other:?}"),
    }
}

const HOLD: AskMode = AskMode::Hold { ttl_ms: 3_000 };

#[test]
fn a_repeated_ask_gets_the_same_offer_and_holds_once() {
    let mut provider = Provider::new(1, NegotiationConfig::default());
    let first = offer(&provider.receive(ORIGIN, asked(1, 4, HOLD)));
    let again = offer(&provider.receive(ORIGIN, asked(1, 4, HOLD)));
    assert_eq!(first.offer, again.offer);
    assert_eq!(provider.free_chips(), 4);
}

#[test]
fn a_repeated_award_gets_the_same_lease() {
    let mut provider = Provider::new(1, NegotiationConfig::default());
    let offer = offer(&provider.receive(ORIGIN, asked(1, 4, HOLD)));
    let lease = |sent: &[(MemberId, Message)]| match sent {
        [(_, Message::Accepted(accepted))] => accepted.lease,
        other => panic!("expected an acceptance, found {other:?}"),
    };
    let first = lease(&provider.receive(ORIGIN, award(1, 4, &offer)));
    let again = lease(&provider.receive(ORIGIN, award(1, 4, &offer)));
    assert_eq!(first, again);
    assert_eq!(provider.free_chips(), 4);
}

#[test]
fn an_unused_hold_expires() {
    let mut provider = Provider::new(1, NegotiationConfig::default());
    offer(&provider.receive(ORIGIN, asked(1, 8, HOLD)));
    assert_eq!(provider.free_chips(), 0);
    assert_eq!(declined(&provider.receive(OTHER, others(asked(2, 1, HOLD)))), ReasonCode::ChipsHeld);
    provider.wait(3_001);
    assert_eq!(provider.free_chips(), 8);
}

#[test]
fn a_late_award_after_its_release_is_refused() {
    let mut provider = Provider::new(1, NegotiationConfig::default());
    let offer = offer(&provider.receive(ORIGIN, asked(1, 4, HOLD)));
    let attempt = Attempt { task: offer.task, fence: offer.fence };
    assert!(provider.receive(ORIGIN, Message::Release(attempt)).is_empty());
    assert_eq!(declined(&provider.receive(ORIGIN, award(1, 4, &offer))), ReasonCode::HoldLost);
    assert_eq!(provider.free_chips(), 8);
}

#[test]
fn a_release_that_overtakes_its_ask_leaves_nothing_held() {
    let mut provider = Provider::new(1, NegotiationConfig::default());
    let attempt = Attempt { task: task_id(1), fence: fence(1) };
    provider.receive(ORIGIN, Message::Release(attempt));
    assert_eq!(declined(&provider.receive(ORIGIN, asked(1, 4, HOLD))), ReasonCode::Fenced);
    assert_eq!(provider.free_chips(), 8);
}

#[test]
fn an_award_of_an_earlier_incarnation_is_checked_again() {
    let mut before = Provider::new(1, NegotiationConfig::default());
    let offer = offer(&before.receive(ORIGIN, asked(1, 8, HOLD)));
    // After a restart the hold is gone but the chips are still free, so the award is accepted.
    let mut after = Provider::new(2, NegotiationConfig::default());
    assert!(matches!(after.receive(ORIGIN, award(1, 8, &offer)).as_slice(), [(_, Message::Accepted(_))]));
    // After a restart another origin takes a chip first, so the award is declined.
    let mut after = Provider::new(2, NegotiationConfig::default());
    after.receive(OTHER, others(asked(2, 1, AskMode::CommitIf)));
    assert_eq!(declined(&after.receive(ORIGIN, award(1, 8, &offer))), ReasonCode::HoldLost);
}

#[test]
fn a_newer_attempt_replaces_an_older_one_and_a_lower_fence_is_refused() {
    let mut provider = Provider::new(1, NegotiationConfig::default());
    provider.receive(ORIGIN, asked(1, 8, AskMode::CommitIf));
    assert_eq!(provider.free_chips(), 0);
    let second = Message::Ask(Box::new(ask(1, 2, 8, AskMode::CommitIf)));
    assert!(matches!(provider.receive(ORIGIN, second).as_slice(), [(_, Message::Accepted(_))]));
    assert_eq!(provider.machine.provider().leases().count(), 1);
    let third = Message::Ask(Box::new(ask(1, 1, 8, HOLD)));
    assert_eq!(declined(&provider.receive(ORIGIN, third)), ReasonCode::Fenced);
}

#[test]
fn another_member_cannot_change_a_lease() {
    let mut provider = Provider::new(1, NegotiationConfig::default());
    provider.receive(ORIGIN, asked(1, 8, AskMode::CommitIf));
    let attempt = Attempt { task: task_id(1), fence: fence(1) };
    for message in
        [Message::Release(attempt), Message::Cancel(attempt), Message::Bound(attempt), Message::EndAck(attempt)]
    {
        provider.receive(OTHER, message);
        assert_eq!(provider.free_chips(), 0);
    }
}

#[test]
fn a_rival_that_knows_the_fence_cannot_interfere() {
    let mut provider = Provider::new(1, NegotiationConfig::default());
    let attempt = Attempt { task: task_id(1), fence: fence(1) };
    assert!(provider.receive(OTHER, Message::Release(attempt)).is_empty());
    assert!(provider.receive(OTHER, asked(1, 8, HOLD)).is_empty());
    let offer = offer(&provider.receive(ORIGIN, asked(1, 4, HOLD)));
    assert!(provider.receive(OTHER, Message::Release(attempt)).is_empty());
    assert!(provider.receive(OTHER, award(1, 4, &offer)).is_empty());
    assert!(matches!(provider.receive(ORIGIN, award(1, 4, &offer)).as_slice(), [(_, Message::Accepted(_))]));
    assert_eq!(provider.free_chips(), 4);
}

#[test]
fn a_contended_shape_refuses_to_commit_without_comparing() {
    let mut provider = Provider::new(1, NegotiationConfig::default());
    offer(&provider.receive(ORIGIN, asked(1, 4, HOLD)));
    assert_eq!(declined(&provider.receive(OTHER, others(asked(2, 4, AskMode::CommitIf)))), ReasonCode::Contended);
    // The provider still makes an offer if asked for one.
    offer(&provider.receive(OTHER, others(asked(2, 4, HOLD))));
}

#[test]
fn an_unbound_lease_is_freed_when_it_lapses() {
    let mut provider = Provider::new(1, NegotiationConfig::default());
    provider.receive(ORIGIN, asked(1, 8, AskMode::CommitIf));
    for _ in 0..4 {
        provider.wait(10_000);
    }
    assert_eq!(provider.free_chips(), 8);
}

#[test]
fn a_price_over_the_limit_is_refused() {
    let mut provider = Provider::new(1, NegotiationConfig::default());
    let mut expensive = ask(1, 1, 1, AskMode::CommitIf);
    expensive.limits.price_hour_micro_max = Some(0);
    assert_eq!(declined(&provider.receive(ORIGIN, Message::Ask(Box::new(expensive)))), ReasonCode::BudgetExceeded);
}

#[test]
fn an_offer_too_large_for_custodians_fails_the_bounds_check() {
    let mut provider = Provider::new(1, NegotiationConfig::default());
    let mut offer = offer(&provider.receive(ORIGIN, asked(1, 1, HOLD)));
    assert!(Message::Offer(Box::new(offer.clone())).is_bounded());
    offer.currency = "compute credits".into();
    assert!(!Message::Offer(Box::new(offer)).is_bounded());
}

#[test]
fn a_greedy_origin_meets_its_quota() {
    let mut config = NegotiationConfig::default();
    config.provider.holds_per_origin_max = 2;
    let mut provider = Provider::new(1, config);
    for n in 1..=2 {
        offer(&provider.receive(ORIGIN, asked(n, 1, HOLD)));
    }
    assert_eq!(declined(&provider.receive(ORIGIN, asked(3, 1, HOLD))), ReasonCode::QuotaExceeded);
    offer(&provider.receive(OTHER, others(asked(4, 1, HOLD))));
}

#[test]
fn a_hold_whose_server_went_away_uses_up_no_quota() {
    let mut config = NegotiationConfig::default();
    config.provider.holds_per_origin_max = 1;
    let mut provider = Provider::new(1, config);
    offer(&provider.receive(ORIGIN, asked(1, 1, HOLD)));
    for servers in [0, 1] {
        provider.machine.handle(provider.now(), Input::Pools(vec![pool("gpu", servers, 8)]));
    }
    offer(&provider.receive(ORIGIN, asked(2, 1, HOLD)));
}

#[test]
fn regions_are_served_by_the_names_that_the_registry_gives_them() {
    let mut config = NegotiationConfig::default();
    config.provider.serve_regions = vec![place(1).region, place(7).region];
    let mut provider = Provider::new(1, config);
    let asks = |n, member| {
        let mut ask = ask(n, 1, 1, HOLD);
        ask.fence.epoch.member = member;
        Message::Ask(Box::new(ask))
    };
    offer(&provider.receive(ORIGIN, asks(1, ORIGIN)));
    assert_eq!(declined(&provider.receive(OTHER, asks(2, OTHER))), ReasonCode::PolicyRefused);
    offer(&provider.receive(ME, asks(3, ME)));
    // A member admitted while the node is running is refused until its region name is known.
    let late = MemberId(9);
    assert_eq!(declined(&provider.receive(late, asks(4, late))), ReasonCode::PolicyRefused);
    provider.machine.handle(provider.now(), Input::Member { member: late, place: place(7), active: true });
    offer(&provider.receive(late, asks(5, late)));
}

#[test]
fn policy_and_residency_are_checked_here_too() {
    let mut config = NegotiationConfig::default();
    config.provider.refuse_regions = vec![place(2).region];
    let mut provider = Provider::new(1, config);
    assert_eq!(declined(&provider.receive(OTHER, others(asked(1, 1, HOLD)))), ReasonCode::PolicyRefused);
    for (n, entry) in [(2, "DE"), (6, "CN-XZ"), (7, "CN@m99")] {
        let mut abroad = ask(n, 1, 1, HOLD);
        abroad.need.residency = vec![entry.to_owned()];
        assert_eq!(declined(&provider.receive(ORIGIN, Message::Ask(Box::new(abroad)))), ReasonCode::ResidencyViolated);
    }
    for (n, active) in [(4, false), (5, true)] {
        provider.machine.handle(provider.now(), Input::Member { member: ORIGIN, place: place(1), active });
        let sent = provider.receive(ORIGIN, asked(n, 1, HOLD));
        if active {
            offer(&sent);
        } else {
            assert_eq!(declined(&sent), ReasonCode::MemberSuspended, "a suspended origin gets no new work");
        }
    }
    provider.machine.handle(provider.now(), Input::Cordon { pool: "gpu".to_owned(), cordoned: true });
    assert_eq!(declined(&provider.receive(ORIGIN, asked(3, 1, HOLD))), ReasonCode::PoolCordoned);
}

#[test]
fn a_region_with_a_stale_roster_serves_only_itself() {
    let mut provider = Provider::new(1, NegotiationConfig::default());
    provider.machine.handle(provider.now(), Input::OwnOnly(true));
    assert_eq!(declined(&provider.receive(ORIGIN, asked(1, 1, HOLD))), ReasonCode::NoQuorum);
    let mut own = ask(2, 1, 1, HOLD);
    own.fence.epoch.member = ME;
    offer(&provider.receive(ME, Message::Ask(Box::new(own))));
    provider.machine.handle(provider.now(), Input::OwnOnly(false));
    offer(&provider.receive(ORIGIN, asked(3, 1, HOLD)));
}
