//! Tests of registry replacement with a crash at each step.

use super::*;
use crate::join::{Founding, Membership, found};
use consensus_base::time::Timestamp;
use cpi::resource::RegionPlace;
use std::path::Path;

fn a_node(data_dir: &Path) -> Membership {
    let founding = Founding {
        name: "test".to_owned(),
        place: RegionPlace {
            region: "r1".parse().expect("a name"),
            city: "G110100".to_owned(),
            country: "CN".to_owned(),
        },
        addresses: Vec::new(),
        enterprises: Vec::new(),
        now: Timestamp(1),
    };
    let membership = found(data_dir, founding).expect("founded");
    std::fs::create_dir(data_dir.join("registry")).expect("ours");
    std::fs::write(data_dir.join("registry/old"), "old").expect("ours");
    std::fs::write(data_dir.join("seat"), "1\n").expect("ours");
    membership
}

fn next_epoch(mut membership: Membership) -> Membership {
    membership.federation.epoch += 1;
    membership.raft_id = 1_002;
    membership
}

#[test]
fn a_registry_is_replaced_atomically() {
    let folder = tempfile::tempdir().expect("a folder");
    let data_dir = folder.path();
    let before = a_node(data_dir);
    let draft = Draft::begin(data_dir).expect("begun");
    std::fs::write(draft.dir().join("new"), "new").expect("ours");
    // A crash here leaves a draft, which is ignored.
    assert_eq!(finish(data_dir).expect("nothing to do"), None);
    assert_eq!(Membership::load(data_dir).expect("there"), before);

    let after = next_epoch(before);
    draft.ready(&after, 1_002).expect("ready");
    // A crash during installation, after the old registry was moved aside.
    std::fs::rename(data_dir.join("registry"), data_dir.join("registry.before-1")).expect("ours");
    assert_eq!(finish(data_dir).expect("the draft is installed"), None);
    assert_eq!(Membership::load(data_dir).expect("there"), after);
    assert_eq!(std::fs::read_to_string(data_dir.join("seat")).expect("there"), "1002\n");
    assert!(data_dir.join("registry/new").is_file());
    assert_eq!(finish(data_dir).expect("done once"), None);

    let replaced = replaced(data_dir).expect("read");
    assert_eq!(replaced, [data_dir.join("registry.before-1")]);
    assert!(replaced[0].join("old").is_file() && !is_resent(&replaced[0]));
    set_resent(&replaced[0]).expect("written");
    assert!(is_resent(&replaced[0]));

    let again = Draft::begin(data_dir).expect("begun");
    again.ready(&next_epoch(after), 7).expect("ready");
    assert_eq!(finish(data_dir).expect("the draft is installed"), Some(data_dir.join("registry.before-2")));
}
