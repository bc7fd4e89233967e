//! Descriptions of models, devices, prices, workspaces and invitations.
//!
//! | letter | the rest of the input |
//! |---|---|
//! | `h`, `m` | a listing of files from Hugging Face or ModelScope |
//! | `H` | the headers of a hub's response, one in each line |
//! | `y`, `j` | a CDI file in YAML or JSON |
//! | `s` | the file of an hourly series |
//! | `w` | a request for a workspace |
//! | `i` | a request for a project invitation, and edits to its code |

mod files;
mod hubs;
mod requests;

use crate::{Target, tagged};

pub(crate) const TARGET: Target = Target {
    name: "resources",
    seeds: || {
        [hubs::SEEDS, files::SEEDS, requests::SEEDS]
            .concat()
            .into_iter()
            .map(|(letter, text)| tagged(letter, text))
            .collect()
    },
    words: "\n==\n|../|/.|%2e%2e|\\u0000|null|retry-after: |date: |;r=0|rel=\"next\"|hostPath|mounts|all|&a |*a|<<: *a|\
            core_price|memory_price|NaN|1e99|+08:00|\"storage\":|\"max_runtime\":|\"image\":|\"secrets\":|admin|viewer",
    check: |input| match input {
        [b'h', bytes @ ..] => hubs::hugging_face(bytes),
        [b'm', bytes @ ..] => hubs::modelscope(bytes),
        [b'H', text @ ..] => str::from_utf8(text).is_ok_and(hubs::headers),
        [b'y', bytes @ ..] => files::cdi("vendor.yaml", bytes),
        [b'j', bytes @ ..] => files::cdi("vendor.json", bytes),
        [b's', text @ ..] => str::from_utf8(text).is_ok_and(files::series),
        [b'w', bytes @ ..] => requests::workspace(bytes),
        [b'i', bytes @ ..] => requests::invitation(bytes),
        _ => false,
    },
};
