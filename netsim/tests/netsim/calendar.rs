//! The providers' calendars with jobs of hours and days: backfill, promises, priorities, shares, predictions, bookings.

use consensus_base::time::Timestamp;
use consensus_core::negotiation::{
    Booking, BookingOrder, BookingQuery, BookingTerms, CancellationTerms, HostInput, Input, NegotiationConfig,
    QueuePolicy, Quota, Restrictions,
};
use cpi::ids::{MemberId, TaskId};
use cpi::task::TaskSpec;
use cpi::task::job::{JobFeatures, VolumeSite};
use cpi::units::DurationText;
use netsim::World;
use netsim::node::Node;
use netsim::testing::{gpu_task, place, pool, submission, task_id};
use netsim::wan::Wan;
use netsim::world::Job;

const MINUTE: u64 = 60;
const HOUR: u64 = 3_600;
const DAY: u64 = 86_400;

/// Regions with so many servers of 8 cores and 8 chips. Times are in seconds.
struct Cluster(World);

/// A task of `chips` and `cores` with this limit.
fn job(chips: u32, cores: u64, limit: u64) -> TaskSpec {
    let mut spec = gpu_task(chips);
    (spec.resources.cpu.milli, spec.max_runtime) = (cores * 1000, DurationText::from_secs(limit));
    spec
}

impl Cluster {
    fn new(servers: &[u32]) -> Self {
        Self::under(QueuePolicy::default(), servers)
    }

    fn under(policy: QueuePolicy, servers: &[u32]) -> Self {
        let node = |(index, servers): (usize, &u32)| {
            let mut pools: Vec<_> = (*servers > 0).then(|| pool("p", *servers, 8)).into_iter().collect();
            pools.iter_mut().for_each(|pool| pool.gangs = true);
            Node::new(MemberId(index as u64 + 1), place(index), pools)
        };
        // Rare renewals and digests keep days cheap to simulate.
        let config = NegotiationConfig { lease_ttl_ms: 3_600_000, renew_every_ms: 1_200_000, ..Default::default() };
        let nodes = servers.iter().enumerate().map(node).collect();
        let mut world = World::asleep(1, Wan::uniform(servers.len(), 20), config, nodes);
        (world.oracle, world.queue_policy, world.pace.ttl_ms) = (false, policy, 1_800_000);
        world.keep_no_trace();
        world.wake_all();
        world.jobs.push(Job::default());
        Self(world)
    }

    /// Submits a task for `USER/PROJECT`, and waits until it is placed or listed.
    fn submit(&mut self, origin: usize, owner: &str, spec: &TaskSpec, runs: u64) -> TaskId {
        let n = self.0.jobs.len() as u64;
        self.0.jobs.push(Job { run_ms: runs * 1000, ..Job::default() });
        let mut submission = submission(n, spec);
        submission.principal = owner.to_owned();
        self.0.feed(origin, Input::Submit(Box::new(submission)));
        self.wait(3);
        task_id(n)
    }

    fn wait(&mut self, seconds: u64) {
        self.0.run_until(self.0.now_ms + seconds * 1000);
    }

    fn started(&self, task: TaskId) -> Option<u64> {
        let n = (1..self.0.jobs.len()).find(|n| task_id(*n as u64) == task).unwrap();
        Some(self.0.metrics.tasks[n].started_us).filter(|us| *us > 0).map(|us| us / 1_000_000)
    }

    #[track_caller]
    fn assert_starts(&self, task: TaskId, about: u64) {
        let start = self.started(task);
        assert!(start.is_some_and(|at| (about..about + 2 * MINUTE).contains(&at)), "{start:?}, not {about}");
        assert_eq!(self.0.invariants.violations(), [] as [String; 0]);
    }

    /// Has region 0 sell servers to project `b` of region 1, as the booking `paid`.
    fn book(&mut self, id: u8, servers: u32, from: u64, until: u64) -> Result<Booking, String> {
        let (epoch, now) = (self.0.nodes[0].clock.now(0).wall.0, self.0.nodes[0].clock.now(self.0.now_ms * 1000));
        let (place, price) = (("p".to_owned(), "s".to_owned(), servers), (u64::MAX, "CNY".to_owned()));
        let span = (Timestamp(epoch + from * 1000), Timestamp(epoch + until * 1000));
        let order = BookingOrder::new(TaskId([id; 16]), place, span, price);
        let seller = self.0.nodes[0].machine.as_mut().unwrap();
        let sold = seller.sell_booking(now, MemberId(2), &order).map_err(|reason| reason.detail)?;
        let bought = [(("b".to_owned(), "paid".to_owned()), sold.clone())];
        self.0.nodes[1].machine.as_mut().unwrap().set_bought(now.wall, bought.into());
        Ok(sold)
    }

    fn why(&self, origin: usize, task: TaskId) -> String {
        self.0.machine(origin).held_by(task).map(|reason| reason.detail).unwrap_or_default()
    }
}

#[test]
fn short_tasks_pass_large_ones_that_wait_for_days() {
    let mut cluster = Cluster::new(&[8]);
    for _ in 0..8 {
        cluster.submit(0, "ana/a", &job(1, 5, 3 * DAY), 3 * DAY);
    }
    let large: Vec<TaskId> = (0..8).map(|_| cluster.submit(0, "bo/b", &job(8, 8, DAY), DAY)).collect();
    cluster.wait(12 * MINUTE);
    for _ in 0..24 {
        let short = cluster.submit(0, "ana/a", &job(1, 1, 10 * MINUTE), 10 * MINUTE);
        assert!(cluster.started(short).is_some(), "{}", cluster.why(0, short));
    }
    assert!(large.iter().all(|task| cluster.started(*task).is_none()));
}

/// One server with a run of an hour on 2 chips, and behind it a task for the whole server.
fn blocked(policy: QueuePolicy) -> (Cluster, TaskId) {
    let mut cluster = Cluster::under(policy, &[1, 0]);
    cluster.submit(0, "ana/a", &job(2, 2, HOUR), HOUR);
    let large = cluster.submit(1, "bo/b", &job(8, 8, HOUR), HOUR);
    (cluster, large)
}

#[test]
fn only_a_task_whose_limit_cannot_delay_a_reservation_passes_it() {
    let (mut cluster, large) = blocked(QueuePolicy::default());
    // It would end in time, but only its limit counts.
    let long = cluster.submit(0, "ana/a", &job(1, 1, 2 * HOUR), MINUTE);
    let short = cluster.submit(0, "ana/a", &job(1, 1, 30 * MINUTE), 30 * MINUTE);
    cluster.wait(2 * MINUTE);
    let why = cluster.why(0, long);
    assert!(why.contains(" 5 chips") && why.contains("a max_runtime below 5"), "{why}");
    let why = cluster.why(1, large);
    assert!(why.contains("a server is reserved for this task, and will be free within 1h"), "{why}");
    let expected = cluster.0.machine(1).queue_place(large).unwrap().expected.unwrap();
    assert!((HOUR..HOUR + 6 * MINUTE).contains(&(expected.high.0 / 1000)), "{expected:?}");
    cluster.wait(3 * HOUR);
    cluster.assert_starts(short, 0);
    cluster.assert_starts(large, HOUR);
    cluster.assert_starts(long, 2 * HOUR);
}

#[test]
fn reservations_hold_can_fail() {
    let policy = QueuePolicy { ignores_reservations: true, ..Default::default() };
    let (mut cluster, _) = blocked(policy);
    cluster.submit(0, "ana/a", &job(1, 1, 2 * HOUR), MINUTE);
    let found = cluster.0.invariants.violations();
    assert!(found.iter().any(|what| what.starts_with("reservations_hold")), "{found:?}");
}

#[test]
fn a_long_task_may_use_what_a_reservation_leaves_over() {
    let mut cluster = Cluster::new(&[1]);
    cluster.submit(0, "ana/a", &job(4, 1, HOUR), HOUR);
    let large = cluster.submit(0, "ana/a", &job(6, 1, HOUR), HOUR);
    let [first, second] = [(); 2].map(|()| cluster.submit(0, "ana/a", &job(2, 1, DAY), DAY));
    cluster.wait(3 * HOUR);
    cluster.assert_starts(first, 0);
    cluster.assert_starts(large, HOUR);
    cluster.assert_starts(second, 2 * HOUR);
}

#[test]
fn a_gang_does_not_starve_behind_a_stream_of_long_tasks() {
    let mut cluster = Cluster::new(&[4]);
    let mut gang = None;
    for step in 0..100 {
        cluster.submit(0, "ana/a", &job(2, 1, 4 * HOUR), 3 * HOUR);
        if step == 12 {
            gang = Some(cluster.submit(0, "ana/a", &TaskSpec { ranks: 4, ..job(8, 8, HOUR) }, HOUR));
        }
        cluster.wait(15 * MINUTE);
    }
    // Shorter tasks may overtake it for six of their run times, and then need one more to end.
    assert!(cluster.started(gang.unwrap()).is_some_and(|at| at < 25 * HOUR), "{:?}", cluster.started(gang.unwrap()));
    assert_eq!(cluster.0.invariants.violations(), [] as [String; 0]);
}

#[test]
fn no_task_of_a_lower_priority_delays_an_urgent_large_one() {
    let mut cluster = Cluster::new(&[1]);
    cluster.submit(0, "ana/a", &job(1, 1, 4 * HOUR), HOUR);
    cluster.submit(0, "ana/a", &job(1, 1, 4 * HOUR), 4 * HOUR);
    let earlier = cluster.submit(0, "ana/a", &job(8, 8, HOUR), HOUR);
    cluster.wait(2 * HOUR);
    let urgent = cluster.submit(0, "ana/a", &TaskSpec { priority: 100, ..job(8, 8, DAY) }, HOUR);
    let small = cluster.submit(0, "ana/a", &job(1, 1, 4 * HOUR), HOUR);
    cluster.wait(4 * HOUR);
    cluster.assert_starts(urgent, 4 * HOUR);
    assert!([earlier, small].iter().all(|task| cluster.started(*task).is_none_or(|at| at > 5 * HOUR)));
}

#[test]
fn a_task_that_a_quota_stops_reserves_nothing() {
    let (mut cluster, _) = blocked(QueuePolicy::default());
    cluster.0.feed(0, Input::PartnerQuota(MemberId(2), Quota { chip_milli: Some(4_000), ..Quota::default() }));
    let long = cluster.submit(0, "ana/a", &job(1, 1, DAY), DAY);
    cluster.wait(2 * MINUTE);
    cluster.assert_starts(long, 0);
}

#[test]
fn a_reservation_ends_with_its_task_or_its_origin() {
    for is_cancelled in [true, false] {
        let (mut cluster, large) = blocked(QueuePolicy::default());
        let long = cluster.submit(0, "ana/a", &job(1, 1, DAY), DAY);
        match is_cancelled {
            true => cluster.0.feed(1, Input::Cancel { task: large, principal: "bo".to_owned() }),
            false => cluster.0.crash(1),
        }
        cluster.wait(5 * MINUTE);
        cluster.assert_starts(long, if is_cancelled { 0 } else { 3 * MINUTE });
    }
}

#[test]
fn a_restarted_provider_knows_when_its_runs_end() {
    let (mut cluster, large) = blocked(QueuePolicy::default());
    cluster.wait(30 * MINUTE);
    cluster.0.crash(0);
    cluster.0.restart(0);
    cluster.wait(2 * MINUTE);
    let late = cluster.submit(0, "ana/a", &job(1, 1, 45 * MINUTE), 45 * MINUTE);
    cluster.wait(2 * HOUR);
    cluster.assert_starts(large, HOUR);
    cluster.assert_starts(late, 2 * HOUR);
}

#[test]
fn projects_with_jobs_of_hours_share_one_server_by_time() {
    let mut cluster = Cluster::new(&[1]);
    let long: Vec<TaskId> = (0..6).map(|_| cluster.submit(0, "ana/a", &job(8, 8, DAY), 6 * HOUR)).collect();
    let short: Vec<TaskId> = (0..30).map(|_| cluster.submit(0, "bo/b", &job(8, 8, DAY), HOUR)).collect();
    cluster.wait(36 * HOUR - 10 * MINUTE);
    let count = |tasks: &[TaskId]| tasks.iter().filter(|task| cluster.started(**task).is_some()).count();
    let (long, short) = (count(&long), count(&short));
    assert!((3..=4).contains(&long) && (14..=18).contains(&short), "{long} of 6 hours, {short} of 1 hour");
}

#[test]
fn a_user_whose_runs_were_short_goes_first_despite_equal_limits() {
    for predicts in [true, false] {
        let policy = QueuePolicy { predicts, ..Default::default() };
        let mut cluster = Cluster::under(policy, &[1]);
        let spec = job(8, 8, DAY);
        for (user, runs) in [("ana/a", 2 * HOUR), ("bo/a", MINUTE)] {
            cluster.submit(0, user, &spec, runs);
            cluster.wait(runs);
        }
        cluster.submit(0, "ana/a", &spec, HOUR);
        let slow = cluster.submit(0, "ana/a", &spec, 2 * HOUR);
        let quick = cluster.submit(0, "bo/a", &spec, MINUTE);
        cluster.wait(4 * HOUR);
        assert_eq!(cluster.started(quick).unwrap() < cluster.started(slow).unwrap(), predicts);
    }
}

#[test]
fn a_task_reserves_only_in_the_region_that_can_start_it_first() {
    let mut cluster = Cluster::new(&[1, 1]);
    let pinned = |region: usize, mut spec: TaskSpec| {
        spec.placement.regions = vec![place(region).region];
        spec
    };
    cluster.submit(0, "ana/a", &pinned(0, job(2, 2, DAY)), DAY);
    cluster.submit(0, "ana/a", &pinned(1, job(2, 2, HOUR)), HOUR);
    let large = cluster.submit(0, "bo/b", &job(8, 8, HOUR), HOUR);
    cluster.wait(MINUTE + 20);
    let [here, there] = [0, 1].map(|region| cluster.submit(0, "ana/a", &pinned(region, job(1, 1, 3 * DAY)), DAY));
    cluster.wait(3 * HOUR);
    cluster.assert_starts(here, MINUTE);
    cluster.assert_starts(large, HOUR);
    cluster.assert_starts(there, 2 * HOUR);
}

#[test]
fn a_server_is_for_sale_only_after_the_limits_of_its_runs_and_between_its_bookings() {
    let mut cluster = Cluster::new(&[2, 0]);
    cluster.submit(0, "ana/a", &job(1, 1, DAY), HOUR);
    assert_eq!(cluster.book(1, 2, HOUR, 3 * DAY).unwrap_err(), "1 of the 2 servers are free for that time");
    let sold = cluster.book(2, 2, 2 * DAY, 16 * DAY).unwrap();
    assert_eq!(sold.price_after(Timestamp(0)), 16 * 200_000 * 24 * 14);
    assert_eq!(cluster.book(2, 2, 2 * DAY, 16 * DAY), Ok(sold.clone()), "a repeated order");
    assert!(cluster.book(3, 1, 15 * DAY, 17 * DAY).is_err() && cluster.book(4, 1, 0, 2 * DAY + 1).is_err());
    cluster.book(5, 1, 0, 2 * DAY).unwrap();
    cluster.book(6, 1, 17 * DAY, 18 * DAY).unwrap();
    assert!(cluster.book(2, 2, 2 * DAY, 18 * DAY).is_err(), "an extension into the next booking");
    let mut query = BookingQuery::default();
    (query.chips, query.duration_ms) = (9, DAY * 1000);
    let now = cluster.0.nodes[0].clock.now(cluster.0.now_ms * 1000);
    let offers = cluster.0.machine(0).booking_offers(now, MemberId(2), &query);
    assert_eq!(offers.iter().map(|it| (it.servers.len(), it.from())).collect::<Vec<_>>(), [(2, sold.until())]);
}

#[test]
fn other_regions_book_no_more_than_their_share_at_one_time() {
    let mut cluster = Cluster::new(&[5, 0]);
    let cancellation = CancellationTerms { fee_percent: 10, ..CancellationTerms::default() };
    let terms = BookingTerms { share_percent: 50, allow_unpriced: false, cancellation };
    cluster.0.nodes[0].machine.as_mut().unwrap().set_default_booking_terms(terms);

    assert!(cluster.book(1, 3, DAY, 2 * DAY).unwrap_err().contains("can book 2 of the 5"));
    let sold = cluster.book(2, 2, DAY, 2 * DAY).unwrap();
    assert_eq!(sold.terms, None, "an order of a release without terms");
    assert!(cluster.book(3, 1, HOUR, DAY + 1).unwrap_err().contains("have booked 2"));

    let query = BookingQuery { duration_ms: 3 * DAY * 1000, ..Default::default() };
    let now = cluster.0.nodes[0].clock.now(cluster.0.now_ms * 1000);
    let offer = |buyer| cluster.0.machine(0).booking_offers(now, MemberId(buyer), &query).remove(0);
    assert_eq!((offer(2).from(), offer(2).terms), (sold.until(), Some(cancellation)));
    assert_eq!((offer(1).from(), offer(1).terms), (now.wall, Some(CancellationTerms::default())), "its own region");
}

#[test]
fn a_booking_begins_and_ends_on_time_and_its_task_continues_on_the_next() {
    let mut cluster = Cluster::new(&[1, 0]);
    cluster.book(1, 1, 2 * HOUR, 4 * HOUR).unwrap();
    let long = cluster.submit(0, "ana/a", &job(1, 1, 3 * HOUR), MINUTE);
    let short = cluster.submit(0, "ana/a", &job(1, 1, HOUR), HOUR);
    let mut spec = job(4, 4, DAY);
    spec.retry.max_attempts = 1;
    cluster.0.jobs.push(Job { run_ms: 3 * HOUR * 1000, ..Job::default() });
    let mut booked = submission(3, &spec);
    let mut document: serde_json::Value = serde_json::from_slice(&booked.document).unwrap();
    document["booking"] = "paid".into();
    (booked.principal, booked.document) = ("bo/b".to_owned(), document.to_string().into_bytes().into());
    cluster.0.feed(1, Input::Submit(Box::new(booked)));
    cluster.wait(5 * HOUR);
    cluster.assert_starts(short, 0);
    cluster.assert_starts(task_id(3), 2 * HOUR);
    cluster.assert_starts(long, 4 * HOUR);
    let why = cluster.why(1, task_id(3));
    assert!(why.contains("booking is over"), "{why}");
    cluster.book(2, 1, 5 * HOUR + MINUTE, 9 * HOUR).unwrap();
    cluster.wait(4 * HOUR);
    let facts = &cluster.0.metrics.tasks[3];
    assert!(facts.bindings == 2 && facts.ended_us > 0 && facts.failed.is_none(), "{}", cluster.why(1, task_id(3)));
}

#[test]
fn a_booking_avoids_volumes_and_moves_for_the_tasks_that_wait_for_them() {
    let mut cluster = Cluster::new(&[2, 0]);
    let job_features = [("p".to_owned(), JobFeatures::LASTING_VOLUMES.with(JobFeatures::MOUNTS))].into();
    cluster.0.feed(0, Input::Restrict(Restrictions { job_features, ..Restrictions::default() }));
    cluster.wait(MINUTE);

    let workers = [0, 1].map(|server| (format!("w{server}"), ("p".to_owned(), "s".to_owned(), server)));
    let now = cluster.0.nodes[0].clock.now(cluster.0.now_ms * 1000);
    let seller = cluster.0.nodes[0].machine.as_mut().unwrap();
    seller.handle_host(now, HostInput::Workers(workers.into()));
    seller.handle_host(now, HostInput::Volumes([("w0".to_owned(), [MemberId(2)].into())].into()));
    assert_eq!(Vec::from_iter(cluster.book(1, 1, 0, 14 * DAY).unwrap().servers), [1]);

    let mut site = VolumeSite::new(TaskId([9; 16]), MemberId(1), vec!["p".to_owned()]);
    site.host = Some("w0".to_owned());
    for (n, is_booked, server) in [(1, true, 0), (2, false, 1)] {
        cluster.0.jobs.push(Job { run_ms: MINUTE * 1000, ..Job::default() });
        let mut task = submission(n, &job(1, 1, HOUR));
        let mut document: serde_json::Value = serde_json::from_slice(&task.document).unwrap();
        document["volumes"] = serde_json::json!([{ "name": "work", "path": "work", "site": site }]);
        if is_booked {
            document["booking"] = "paid".into();
        }
        task.principal = "bo/b".to_owned();
        task.document = document.to_string().into_bytes().into();
        cluster.0.feed(1, Input::Submit(Box::new(task)));
        cluster.wait(MINUTE);
        assert_eq!(cluster.started(task_id(n)), None);

        let now = cluster.0.nodes[0].clock.now(cluster.0.now_ms * 1000);
        let moved = cluster.0.nodes[0].machine.as_mut().unwrap().repair_bookings(now);
        let servers: Vec<u32> = moved.into_iter().flat_map(|booking| booking.servers).collect();
        assert_eq!(servers, [server], "{}", cluster.why(1, task_id(n)));

        cluster.wait(HOUR);
        assert!(cluster.started(task_id(n)).is_some(), "{}", cluster.why(1, task_id(n)));
    }
}

#[test]
fn a_reboot_does_not_move_a_booking_onto_volumes() {
    // The buyer is the second region. Its other projects are locked out like the seller's.
    for owner in [MemberId(1), MemberId(2)] {
        let mut cluster = Cluster::new(&[2, 0]);
        cluster.wait(MINUTE);

        let workers = [0, 1].map(|server| (format!("w{server}"), ("p".to_owned(), "s".to_owned(), server)));
        let now = cluster.0.nodes[0].clock.now(cluster.0.now_ms * 1000);
        let seller = cluster.0.nodes[0].machine.as_mut().unwrap();
        seller.handle_host(now, HostInput::Workers(workers.into()));
        seller.handle_host(now, HostInput::Volumes([("w0".to_owned(), [owner].into())].into()));
        assert_eq!(Vec::from_iter(cluster.book(1, 1, 0, 14 * DAY).unwrap().servers), [1]);

        let mut moves_within = |minutes: u64, closed: &[u32]| {
            let closed_servers = [(("p".to_owned(), "s".to_owned()), closed.iter().copied().collect())].into();
            cluster.0.feed(0, Input::Restrict(Restrictions { closed_servers, ..Restrictions::default() }));
            (0..minutes).any(|_| {
                cluster.wait(MINUTE);
                let now = cluster.0.nodes[0].clock.now(cluster.0.now_ms * 1000);
                !cluster.0.nodes[0].machine.as_mut().unwrap().repair_bookings(now).is_empty()
            })
        };
        for _reboot in 0..2 {
            assert!(!moves_within(10, &[1]));
            assert!(!moves_within(10, &[]));
        }
        assert!(moves_within(20, &[1]), "a dead server is replaced");
    }
}
