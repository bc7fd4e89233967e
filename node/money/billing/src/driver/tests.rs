//! The drivers of a buyer and a provider on paused time, with real records and signed messages.

use crate::inbox::{Decision, Input, now};
use crate::{Accounts, store_extended_leases, testing};
use consensus_base::time::Timestamp;
use consensus_billing::Observation;
use consensus_billing::observation::{Ending, Outcome, TaskProgress};
use consensus_billing::rental::{Rental, RentalPeriod};
use consensus_billing::store::{self, Store as _};
use consensus_core::negotiation::TaskState;
use cpi::resource::Quantity;
use cpi::task::{Format, parse_task};
use node_tasks::observer::RunObserver as _;
use node_testkit::{
    DAY, HOME, HOST, HOUR, MINUTE, MONTH_END, Network, Node, RUN, SECOND, agreed_receipts, assert_charged, run_for,
    skip,
};
use std::time::Duration;

struct Region {
    node: Node,
    accounts: Accounts,
}

impl Region {
    fn start(node: Node) -> Self {
        let accounts =
            testing::spawn(node.identity(), &node.negotiation, &node.network.members, &node.mesh, &node.stop);
        node.network.receive_frames(node.mesh.me(), testing::frame_receiver(&accounts));
        Self { node, accounts }
    }

    async fn restart_after(self, downtime: Duration) -> Self {
        Self::start(self.node.restart_after(downtime).await)
    }

    /// Restarts a provider whose run has continued.
    async fn reattach_after(self, downtime: Duration) -> Self {
        let provider = self.restart_after(downtime).await;
        provider.observe(Observation::Restarted { leases: [RUN].into() });
        provider.observe(Observation::Running(RUN));
        provider
    }

    fn observe(&self, observation: Observation) {
        self.accounts.inbox.append(|push| push(Input::Observed(now(), observation)));
    }

    fn progress(&self) -> TaskProgress {
        self.accounts.store.task(RUN.task).unwrap().unwrap().progress
    }

    /// The total of each statement that both regions have signed, oldest first.
    fn statements(&self) -> Vec<u64> {
        let months = store::months(&self.accounts.store).unwrap();
        let agreed = months.values().filter_map(|month| month.agreed());
        agreed.map(|statement| statement.summary.lines.iter().map(|line| line.sums.amount_micro as u64).sum()).collect()
    }
}

/// What a run does while its lease is not renewed.
#[derive(PartialEq)]
enum Lapse {
    Freezes,
    /// Its meter also covers the time that a test skips.
    Continues,
}

/// Returns the buyer and the provider of a run that started a second ago.
async fn start_run(lapse: Lapse) -> (Network, Region, Region) {
    let network = Network::default();
    let buyer = Region::start(Node::start(&network, HOME).await);
    let provider = Region::start(Node::start(&network, HOST).await);

    let document = parse_task(b"name: train\nrun: ./train", Format::Yaml).unwrap();
    buyer.accounts.inbox.stored(&buyer.node.store_task(&document, TaskState::Running));

    let (_, award) = buyer.progress().bound.unwrap();
    let freezes = lapse == Lapse::Freezes;
    provider.observe(Observation::Leased { run: RUN, terms: award.terms, quantity: Quantity::default(), freezes });
    provider.observe(Observation::Running(RUN));

    run_for(SECOND).await;
    (network, buyer, provider)
}

fn end_run(buyer: &Region, provider: &Region) {
    let ending = Some(Ending { at: now(), wall_ms: None, is_lost: false });
    buyer.observe(Observation::Task(TaskProgress { ending, is_ended: true, ..buyer.progress() }));

    provider.observe(Observation::Ended(RUN, Outcome::default()));
    provider.observe(Observation::Settled(RUN));
}

#[tokio::test(start_paused = true)]
async fn a_run_of_two_weeks_is_confirmed_as_it_goes_and_split_at_the_end_of_the_month() {
    let (_network, buyer, provider) = start_run(Lapse::Continues).await;
    let in_january = MONTH_END.0 - buyer.progress().bound.unwrap().1.at.0;

    for day in (2..=14).step_by(2) {
        skip(2 * DAY).await;
        let confirmed = Duration::from_millis(agreed_receipts(&buyer.node, &provider.node)[0].amount.micro());
        assert!(confirmed.abs_diff(day * DAY) < MINUTE, "{confirmed:?} on day {day}");
        assert!(day > 8 || buyer.statements().is_empty(), "January closed within its grace period");
    }
    assert_eq!(buyer.statements(), [in_january]);

    end_run(&buyer, &provider);
    run_for(2 * SECOND).await;
    assert_charged(&buyer.node, &provider.node, &[14 * DAY]);

    // Only the driver's timer can close February.
    skip(28 * DAY).await;
    let total = agreed_receipts(&buyer.node, &provider.node)[0].amount.micro();
    assert_eq!(buyer.statements(), [in_january, total - in_january]);
    assert_eq!(provider.statements(), buyer.statements());
}

#[tokio::test(start_paused = true)]
async fn a_receipt_is_resent_with_back_off_until_it_is_countersigned() {
    let (network, buyer, provider) = start_run(Lapse::Continues).await;
    skip(MINUTE).await;

    network.cut_off(HOME);
    end_run(&buyer, &provider);
    run_for(100 * SECOND).await;
    let pauses: Vec<_> = network.frame_times(HOST).windows(2).map(|pair| (pair[1].0 - pair[0].0) / 1000).collect();
    assert_eq!(pauses, [2, 4, 8, 16, 30, 30]);

    network.reconnect(HOME);
    run_for(5 * MINUTE).await;
    assert_charged(&buyer.node, &provider.node, &[MINUTE]);
    assert_eq!(network.frame_times(HOST).len(), 8, "it is sent once more");
}

#[tokio::test(start_paused = true)]
async fn a_buyer_that_was_down_over_the_end_of_the_month_is_charged_everything_once() {
    let (_network, buyer, provider) = start_run(Lapse::Continues).await;
    skip(DAY).await;

    let buyer = buyer.restart_after(13 * DAY).await;
    buyer.observe(Observation::Restarted { leases: [].into() });
    end_run(&buyer, &provider);
    run_for(2 * MINUTE).await;
    assert_charged(&buyer.node, &provider.node, &[14 * DAY]);

    skip(28 * DAY).await;
    let total = agreed_receipts(&buyer.node, &provider.node)[0].amount.micro();
    assert_eq!(buyer.statements().iter().sum::<u64>(), total);
    assert_eq!(provider.statements(), buyer.statements());
}

#[tokio::test(start_paused = true)]
async fn a_receipt_is_not_sent_before_its_sync_and_is_sent_after_a_restart() {
    let (network, buyer, provider) = start_run(Lapse::Continues).await;
    skip(MINUTE).await;

    provider.node.break_disk();
    end_run(&buyer, &provider);
    run_for(10 * SECOND).await;
    assert!(provider.node.receipts()[0].open.is_some(), "the receipt is written, but not synced");
    assert_eq!(network.frame_times(HOST), []);

    let provider = provider.restart_after(HOUR).await;
    run_for(5 * SECOND).await;
    assert_charged(&buyer.node, &provider.node, &[MINUTE]);
}

#[tokio::test(start_paused = true)]
async fn a_countersignature_is_not_sent_before_its_sync() {
    let (network, buyer, provider) = start_run(Lapse::Continues).await;

    buyer.node.break_disk();
    skip(HOUR).await;
    assert!(buyer.node.receipts()[0].agreed().is_some(), "the verdict is written, but not synced");
    assert_eq!(network.frame_times(HOME), []);

    let buyer = buyer.restart_after(MINUTE).await;
    skip(MINUTE).await;
    assert_eq!(agreed_receipts(&buyer.node, &provider.node).len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_decision_is_not_acknowledged_before_its_sync() {
    let provider = Region::start(Node::start(&Network::default(), HOST).await);
    run_for(SECOND).await;
    let period = RentalPeriod { began_at: now(), ..Default::default() };

    provider.node.break_disk();
    let reported = provider.accounts.rent(RUN.task, Rental::To(HOME), vec![period]);
    assert!(tokio::time::timeout(10 * SECOND, reported).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_planned_stop_is_charged_but_a_later_crash_is_not() {
    let (_network, buyer, provider) = start_run(Lapse::Freezes).await;
    let in_an_hour = Timestamp(now().0 + 3_600_000);
    store_extended_leases(&provider.node.records, vec![(RUN, in_an_hour)]).await.unwrap();

    let provider = provider.reattach_after(10 * MINUTE).await;
    run_for(2 * SECOND).await;
    let provider = provider.reattach_after(20 * MINUTE).await;
    end_run(&buyer, &provider);
    run_for(2 * SECOND).await;

    // The lease outlasted the crash by this much.
    let lease_margin = 20 * SECOND;
    assert_charged(&buyer.node, &provider.node, &[10 * MINUTE + lease_margin]);
}

#[tokio::test(start_paused = true)]
async fn a_failed_driver_refuses_new_work_and_its_backlog_is_billed_after_a_restart() {
    let (_network, buyer, provider) = start_run(Lapse::Freezes).await;

    let bug = Decision::Recover(Box::new(|_| panic!("an injected bug")));
    provider.accounts.decide(bug).await.unwrap_err();
    run_for(50 * SECOND).await;
    assert!(provider.node.negotiation.check_open().is_err());

    end_run(&buyer, &provider);
    run_for(SECOND).await;
    let provider = provider.restart_after(DAY).await;
    run_for(5 * SECOND).await;
    assert_charged(&buyer.node, &provider.node, &[50 * SECOND]);
}
