//! Messages from other nodes, with the code that acts on them.
//!
//! | letter | the rest of the input |
//! |---|---|
//! | `h` | a stream's handshake request, and the stream's content |
//! | `r` | the changes in a capacity report, each a position of one byte and a row |
//! | `x` | extensions, each a little-endian tag of two bytes and a value |
//! | `s` | frames of the standby's stream |
//! | `S` | the header of one such frame |
//! | `b` | heartbeats of a pair, and the registry's records of it |

mod extensions;
mod handshake;
mod holder;
mod reports;
mod standby;

use crate::Target;

pub(crate) const TARGET: Target = Target {
    name: "messages",
    seeds: || [handshake::seeds(), reports::seeds(), extensions::seeds(), standby::seeds()].concat(),
    words: "\n==\n|\"exec\"|\"notice\"|\"folder\"|\"remove\"|\"probe\"|\"finish\"|\"seeded\"|../|/.|audit.|records|\
            artifacts/partial/|plugins/logs|standby/registry|\\u0000|\"granted\"|\"in_sync\"|\"promotion\"|null",
    check: |input| match input {
        [b'h', bytes @ ..] => handshake::request(bytes),
        [b'r', bytes @ ..] => reports::changes(bytes),
        [b'x', bytes @ ..] => extensions::values(bytes),
        [b's', bytes @ ..] => standby::stream(bytes),
        [b'S', header @ ..] => standby::stream(&standby::frame(header, b"content")),
        [b'b', bytes @ ..] => standby::heartbeats(bytes),
        _ => false,
    },
};
