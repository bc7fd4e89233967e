//! The paths between regions: what members send about them, and the address that an operator gives `causeway setup`.
//!
//! | letter | the rest of an input of `paths` |
//! |---|---|
//! | `d` | a dial-back request, and a member's response |
//! | `s` | the header of a relay's request or of a trial, and the stream's content |
//! | `u` | a response to a UDP probe |

use crate::{Target, parts, tagged};
use node_commands::Address;
use node_mesh::testing::fuzzing::{announced_after, is_dialable, probe_number, serve_stream};
use std::net::IpAddr;
use std::time::Duration;

pub(crate) const TARGET: Target = Target {
    name: "paths",
    seeds: || SEEDS.map(|(letter, bytes)| tagged(letter, bytes)).into(),
    words: "\n==\n|/ip4/|/ip6/|/dns4/|/udp/|/tcp/|/quic-v1|/p2p-circuit|::ffff:|null|\"forwarded\"|18446744073709551615|\
            /p2p/12D3KooWGzBvLrjbZ8bTRmMHCwTkm4gRkJnsRj5bzyMBhBCEpCFj",
    check: |input| match input {
        [b'd', bytes @ ..] => dial_back(bytes),
        [b's', bytes @ ..] => stream(bytes),
        [b'u', packet @ ..] => probe_number([7; 7], packet).is_some(),
        _ => false,
    },
};

pub(crate) const ADDRESSES: Target = Target {
    name: "addresses",
    seeds: || ["node.example.org:443", "[2001:db8::1]:7481", "203.0.113.7"].map(Vec::from).into(),
    words: "localhost|::ffff:|0.0.0.0|:65536|:0|[|]|%eth0|/tcp/|https://",
    check: |input| str::from_utf8(input).is_ok_and(address),
};

const SEEDS: [(u8, &[u8]); 4] = [
    (
        b'd',
        b"{\"udp_ports\":[7481],\"tcp_ports\":[443,7481]}\n==\n\
          {\"observed\":\"203.0.113.5\",\"reached\":[\"/ip4/203.0.113.5/udp/7481/quic-v1\",\"/ip4/203.0.113.5/tcp/443\"]}",
    ),
    (b's', b"/causeway/mesh/1.0.0{\"forward\":{\"to\":3,\"is_tunnel\":true}}"),
    (b's', b"/causeway/mesh/1.0.0{\"trial\":{\"bytes_max\":8,\"duration_ms\":2000}}\n==\n\0padding and more"),
    (b'u', b"\xc5\0\0\0\0\x08\x07\x07\x07\x07\x07\x07\x07\x2a"),
];

const CONFIGURED: &str = "/ip4/10.0.0.2/tcp/7481";
/// Four ports for each transport.
const ADDED_MAX: usize = 8;
/// The sum of a trial's duration and timeouts.
const TRIAL_MAX: Duration = Duration::from_secs(19);

/// The configured address stays, and a member adds only a few plain IP addresses.
fn dial_back(bytes: &[u8]) -> bool {
    let mut parts = parts(bytes);
    let [request, response] = [(); 2].map(|()| parts.next().unwrap_or_default());
    let Some(mut announced) = announced_after(&[CONFIGURED.to_owned()], request, response) else { return false };

    assert_eq!(announced.pop().as_deref(), Some(CONFIGURED));
    assert!(announced.len() <= ADDED_MAX, "{announced:?}");
    for address in &announced {
        assert!(is_dialable(address) && address.starts_with("/ip") && !address.contains("p2p"), "{address}");
    }
    true
}

/// A header that is passed on means the same. A trial ends in time, and sends at most an echo and a rate.
fn stream(bytes: &[u8]) -> bool {
    let mut parts = parts(bytes);
    let [header, content] = [(); 2].map(|()| parts.next().unwrap_or_default());

    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build().expect("a runtime");
    let serve = |header: &[u8], content: &[u8]| {
        let served = async { tokio::time::timeout(TRIAL_MAX, serve_stream(header, content)).await };
        runtime.block_on(served).expect("it ends in time")
    };

    let Some((passed_on, response)) = serve(header, content) else { return false };
    assert!(matches!(response.len(), 0 | 1 | 9), "{response:?}");
    assert_eq!(serve(&passed_on, b"").expect("its own header").0, passed_on);
    true
}

/// The mesh takes what `setup` writes into the configuration, and that names the same port.
fn address(text: &str) -> bool {
    let Ok(Address { host, port }) = Address::parse(text) else { return false };
    let port = port.unwrap_or(7481);

    for address in host.multiaddresses(port) {
        assert!(is_dialable(&address), "{address}");

        let fields: Vec<&str> = address.split('/').collect();
        assert_eq!(fields[4], port.to_string());
        assert!(!fields[2].parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()), "{address}");
    }
    true
}
