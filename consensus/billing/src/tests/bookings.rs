//! What a booking is charged. At the usual price, a millisecond costs a millionth.

use super::world::{Deal, PRICE, QUANTITY, World, member};
use crate::allocation::Subject;
use crate::signed_until;
use consensus_base::time::Timestamp;
use consensus_core::negotiation::{Booking, Cancellation, CancellationTerms};
use cpi::ids::{Epoch, Fence, TaskId};
use cpi::run::RunId;
use serde_json::json;

const BUYER: usize = 0;
const PROVIDER: usize = 1;

/// The receipt of a fee begins an hour before the cancellation.
fn world() -> World {
    let mut world = World::new(0);
    world.now.0 += crate::DAY_MS;
    world
}

/// Two servers for `ms`, from `from`.
fn booking(from: Timestamp, ms: u64) -> Booking {
    let terms = CancellationTerms { notice_ms: 10_000, late_fee_percent: 100, fee_percent: 10 };
    let booking = json!({
        "id": TaskId([1; 16]), "buyer": member(BUYER), "provider": member(PROVIDER), "pool": "main", "class": "std",
        "chip_model": null, "server": QUANTITY, "servers": [0, 1], "currency": "CNY", "is_cancelled": false,
        "periods": [{ "from": from, "until": from.0 + ms, "price_hour_micro": PRICE }], "terms": terms,
    });
    serde_json::from_value(booking).unwrap()
}

fn deal(attempt: u32) -> Deal {
    let epoch = Epoch { counter: Subject::Reservation.counter().unwrap(), member: member(BUYER) };
    Deal { run: RunId { task: TaskId([1; 16]), fence: Fence { epoch, attempt } }, buyer: BUYER, provider: PROVIDER }
}

/// Passes `seconds` as the two nodes do, with `missing` of the two servers out of service.
fn pass(world: &mut World, booking: &Booking, seconds: u64, missing: u64, cancelled_at: Option<Timestamp>) {
    for _ in 0..seconds {
        let now = world.now;
        world.nodes[BUYER].billing.expect_booking_until(now, booking, "vision", cancelled_at).unwrap();
        if !world.nodes[PROVIDER].is_down {
            world.nodes[PROVIDER].billing.meter_booking(now, booking).unwrap();
            world.nodes[PROVIDER].billing.waive_booked_time(now, booking, missing * 500);
        }
        world.pass(1_000);
    }
}

#[test]
fn only_servers_in_service_are_charged() {
    for (missing, expected) in [(0, 100_000), (1, 80_000), (2, 60_000)] {
        let mut world = world();
        let booking = booking(world.now, 100_000);

        pass(&mut world, &booking, 30, 0, None);
        pass(&mut world, &booking, 40, missing, None);
        pass(&mut world, &booking, 40, 0, None);

        assert_eq!(world.agreed(deal(1)), expected);
        assert!(world.disputes.is_empty());
        world.audit();
    }
}

#[test]
fn the_time_in_which_the_provider_is_down_is_free() {
    // After a crash, leases last for 21 s more.
    for (up_s, expected) in [(10, 30_500 + 40_000), (0, 40_000)] {
        let mut world = world();
        let booking = booking(world.now, 200_000);
        pass(&mut world, &booking, up_s, 0, None);

        world.nodes[PROVIDER].is_down = true;
        pass(&mut world, &booking, 160 - up_s, 0, None);
        world.restart(PROVIDER);
        pass(&mut world, &booking, 50, 0, None);

        let charged = world.agreed(deal(1));
        assert!(charged.abs_diff(expected) <= 1_000, "{charged}");
    }
}

#[test]
fn a_cancellation_counts_from_when_it_was_made_even_if_the_booking_has_ended_since() {
    for length_ms in [1_000_000, 60_000] {
        let mut world = world();
        let mut booking = booking(world.now, length_ms);
        pass(&mut world, &booking, 15, 0, None);

        // Receipts arrive, but the cancellation does not.
        let at = world.now;
        pass(&mut world, &booking, 90, 0, Some(at));
        assert!(signed_until(&world.nodes[PROVIDER].disk, &booking).unwrap() <= at);

        let fee_micro = booking.cancellation_fee(at);
        booking.end_early(Cancellation { at, by_provider: false, fee_micro });
        pass(&mut world, &booking, 40, 0, None);

        assert_eq!(world.agreed(deal(1)), 15_000);
        assert_eq!(world.agreed(deal(u32::MAX)), 10_000 + (length_ms - 25_000) / 10);
        assert!(world.disputes.is_empty());
        world.audit();
    }
}

#[test]
fn a_buyer_disputes_a_higher_fee_than_its_own_record_has() {
    let mut world = world();
    let cancelled = |fee_micro| {
        let mut booking = booking(Timestamp(world.now.0 + 500_000), 100_000);
        booking.end_early(Cancellation { at: world.now, by_provider: false, fee_micro });
        booking
    };
    let (bought, sold, now) = (cancelled(10_000), cancelled(20_000), world.now);

    world.nodes[BUYER].billing.expect_booking(now, &bought, "vision").unwrap();
    world.nodes[PROVIDER].billing.meter_booking(now, &sold).unwrap();
    world.pass(5_000);

    assert!(world.receipts(deal(u32::MAX)).iter().all(|receipts| receipts.is_disputed()));
}
