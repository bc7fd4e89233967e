//! Messages from other nodes, with the code that acts on them.
//!
//! | letter | the rest of the input |
//! |---|---|
//! | `h` | a stream's handshake request, and the stream's content |
//! | `r` | the changes in a capacity report, each a position of one byte and a row |
//! | `x` | the JSON of a task's facts, and then that of notices |
//! | `s` | frames of the standby's stream |
//! | `S` | the header of one such frame |
//! | `b` | heartbeats of a pair, and the registry's records of it |

mod facts;
mod handshake;
mod holder;
mod reports;
mod standby;

use crate::Target;

pub(crate) const TARGET: Target = Target {
    name: "messages",
    seeds: || [handshake::seeds(), reports::seeds(), facts::seeds(), standby::seeds()].concat(),
    words: "\n==\n|\"exec\"|\"notice\"|\"folder\"|\"remove\"|\"probe\"|\"finish\"|\"seeded\"|../|/.|audit.|records|\
            artifacts/partial/|plugins/logs|standby/registry|\\u0000|\"granted\"|\"in_sync\"|\"promotion\"|null",
    check: |input| match input {
        [b'h', bytes @ ..] => handshake::request(bytes),
        [b'r', bytes @ ..] => reports::changes(bytes),
        [b'x', bytes @ ..] => facts::values(bytes),
        [b's', bytes @ ..] => standby::stream(bytes),
        [b'S', header @ ..] => standby::stream(&standby::frame(header, b"content")),
        [b'b', bytes @ ..] => standby::heartbeats(bytes),
        _ => false,
    },
};
