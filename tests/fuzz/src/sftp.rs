//! The SFTP server of a run, in a `jail`. Each part of the input is a packet without its length.

use crate::jail::{ROOT, jailed};
use crate::{SEPARATOR, Target, parts};

pub(crate) const TARGET: Target = Target {
    name: "sftp",
    seeds,
    words: "\n==\n|../|/runs/|posix-rename@openssh.com|hardlink@openssh.com|fsync@openssh.com|statvfs@openssh.com|\
            limits@openssh.com",
    check,
};

const INIT: u8 = 1;
const STATUS: u8 = 101;
/// A packet's kind and id.
const HEADER_BYTES: usize = 5;
/// OpenSSH ends a session at a longer packet.
const PACKET_BYTES_MAX: usize = 256 << 10;

fn text(bytes: impl AsRef<[u8]>) -> Vec<u8> {
    let bytes = bytes.as_ref();
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

fn numbers(numbers: &[u32]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_be_bytes()).collect()
}

fn packet(kind: u8, fields: &[&[u8]]) -> Vec<u8> {
    [vec![kind, 0, 0, 0, 3], fields.concat()].concat()
}

fn seeds() -> Vec<Vec<u8>> {
    let [open, close, read, write, set_attributes] = [3, 4, 5, 6, 10];
    let [open_folder, list, make_folder, resolve, symlink, extended] = [11, 12, 14, 16, 20, 200];
    let handle = text(1_u64.to_be_bytes());
    let all_attributes = numbers(&[15, 0, 4, 0, 0, 0o644, 1, 2]);

    let files = [
        packet(INIT, &[]),
        packet(open, &[&text("a"), &numbers(&[1 | 2 | 8, 0])]),
        packet(write, &[&handle, &numbers(&[0, 0]), &text("content")]),
        packet(set_attributes, &[&handle, &all_attributes]),
        packet(read, &[&handle, &numbers(&[0, 1, 100])]),
        packet(close, &[&handle]),
        packet(extended, &[&text("hardlink@openssh.com"), &text("a"), &text("b")]),
    ];
    let folders = [
        packet(make_folder, &[&text("d"), &numbers(&[0])]),
        packet(symlink, &[&text(".."), &text("d/up")]),
        packet(resolve, &[&text("d/up/new")]),
        packet(open_folder, &[&text("d")]),
        packet(list, &[&handle]),
    ];
    vec![files.join(SEPARATOR), folders.join(SEPARATOR)]
}

/// Every packet with a header gets one response that a client can read. Returns whether none reports a failure.
fn check(input: &[u8]) -> bool {
    let requests: Vec<&[u8]> = parts(input).collect();
    let responses = jailed(|| adapter_entry::sftp_responses(ROOT.as_ref(), &requests));
    assert_eq!(responses.len(), requests.iter().take_while(|request| request.len() >= HEADER_BYTES).count());

    let mut is_accepted = responses.len() == requests.len();
    for (request, response) in requests.iter().zip(&responses) {
        let (length, response) = response.split_first_chunk::<4>().expect("a length");
        assert_eq!(u32::from_be_bytes(*length) as usize, response.len());
        assert!(response.len() <= PACKET_BYTES_MAX);
        assert!(request[0] == INIT || request[1..HEADER_BYTES] == response[1..HEADER_BYTES], "the ids differ");

        is_accepted &= response[0] != STATUS || response[HEADER_BYTES..].starts_with(&[0; 4]);
    }
    is_accepted
}
