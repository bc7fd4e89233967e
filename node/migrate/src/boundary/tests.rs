//! The frames of 0.5.0, byte by byte. `make upgrade-test` exchanges them with its real programs.

use super::*;
use cpi::ids::{Fence, TaskId};

const EPOCH: Epoch = Epoch { counter: 2, member: MemberId(4) };

fn run(number: u8) -> RunId {
    RunId { task: TaskId([number; 16]), fence: Fence { epoch: EPOCH, attempt: 1 } }
}

/// A negotiation message with one run between the bytes `before` and `after`.
fn message(before: &[u8], number: u8, after: &[u8]) -> Vec<u8> {
    let run = codec::encode_unversioned(&run(number)).unwrap();
    [&[3][..], before, &run[..], after].concat()
}

fn unsigned_frame(messages: &[Vec<u8>]) -> Vec<u8> {
    let mut frame = vec![3, messages.len() as u8];
    for message in messages {
        frame.push(message.len() as u8);
        frame.extend(message);
    }

    frame.push(0);
    frame
}

fn order_to_stop(number: u8) -> Adopt {
    let custodians = vec![MemberId(4), MemberId(5)];
    Adopt { attempt: run(number), epoch: EPOCH, custodians, stop: true, cancelled_ms_ago: 0 }
}

#[test]
fn a_cancellation_its_repetition_and_a_replaced_run_are_read() {
    let cancel = message(&[8], 1, &[]);
    let adopt = message(&[7], 2, &[2, 4, 2, 4, 5, 1]);
    let superseded = message(&[14, 0, 1], 3, &[0]);
    let unanswered = message(&[14, 0, 0, 1], 4, &[]);
    let bound = message(&[6], 5, &[]);
    let frame = unsigned_frame(&[cancel, adopt, superseded, unanswered, bound, vec![3, 7]]);

    assert_eq!(orders(&frame), [Message::Cancel(run(1)), Message::Adopt(order_to_stop(2)), Message::Cancel(run(3))]);
    assert_eq!(incarnation(&frame), None);
}

#[test]
fn adoptions_and_renewals_precede_the_notice() {
    let adopt = message(&[7], 1, &[2, 4, 2, 4, 5, 1]);
    let renew = message(&[13, 0, 253, 255, 255, 255, 255, 255, 255, 255, 255, 1], 2, &[0]);
    let expected = [Bytes::from(unsigned_frame(&[adopt])), Bytes::from(unsigned_frame(&[renew])), stop_notice()];

    assert_eq!(frames(&LateRuns { adoptions: vec![order_to_stop(1)], leased: vec![run(2)] }), expected);
    assert_eq!(frames(&LateRuns::default()), [stop_notice()]);
}

#[test]
fn the_incarnation_is_read_from_a_heartbeat() {
    let claim_and_heartbeat = [2, 2, 3, 2, 5, 8, 3, 2, 0, 9];

    assert_eq!(incarnation(&claim_and_heartbeat), Some(9));
    assert!(orders(&claim_and_heartbeat).is_empty());
}
