//! API requests for workspaces and project invitations.

use crate::{edited, parts};
use cpi::dictionary::Dictionary;
use cpi::task::{Format, parse_task, validate_task};
use futures::executor::block_on;
use node_access::Access;
use node_api::access::NewProjectInvitation;
use node_api::workspaces::NewWorkspace;
use node_http::caller::Caller;
use node_workspaces::fields_with_home;

pub(super) const SEEDS: &[(u8, &str)] = &[
    (b'w', r#"{"name":"dev","size_bytes":1024,"spec":{"cpu":"4","memory":"16 GiB","env":{"A":"1"}}}"#),
    (b'w', r#"{"name":"train-2","spec":{"gpus":"H800:1","image":"python:3.12","idle_after_s":60}}"#),
    (b'i', "{\"project\":\"default\",\"role\":\"submitter\",\"ttl_s\":3600,\"note\":\"Ada\"}\n==\n\x01\0\x20"),
];

/// A valid task has the workspace's name and exactly its home. A start without chips asks for none.
pub(super) fn workspace(bytes: &[u8]) -> bool {
    let Ok(new) = serde_json::from_slice::<NewWorkspace>(bytes) else { return false };
    if node_workspaces::routes::check(&new).is_err() {
        return false;
    }
    for without_chips in [false, true] {
        let document = fields_with_home(&new, without_chips).to_string();
        let Ok(task) = parse_task(document.as_bytes(), Format::Json) else { return false };
        assert!(!without_chips || task.resources.chips.is_none(), "{document}");
        if validate_task(&task, &Dictionary::latest()).is_ok() {
            let homes: Vec<_> = task.job.lasting_volumes.iter().filter(|volume| volume.home).collect();
            let [volume] = homes[..] else { panic!("{document}") };
            assert!(volume.name == format!("{}-home", new.name), "{document}");
            assert_eq!(task.name, new.name);
        }
    }
    true
}

/// An invitation is for an existing project and lasts at most 30 days. Only its code finds it, until it is revoked.
pub(super) fn invitation(input: &[u8]) -> bool {
    let mut pieces = parts(input);
    let (json, edits) = (pieces.next().unwrap_or_default(), pieces.next().unwrap_or_default());
    let Ok(request) = serde_json::from_slice::<NewProjectInvitation>(json) else { return false };
    let (access, operator) = (Access::open("beijing", None).expect("in memory"), Caller::operator());
    let Ok((code, view)) = block_on(access.invite(&operator, request)) else { return false };
    assert!(view.project == "default" && !view.note.contains(char::is_control), "{view:?}");
    let expires: jiff::Timestamp = view.expires_at.parse().expect("a time");
    let left_s = expires.as_second() - jiff::Timestamp::now().as_second();
    assert!(left_s <= 30 * 86_400 + 2, "{view:?}");
    // A shorter one may expire during the check.
    if left_s > 60 {
        let presented = String::from_utf8_lossy(&edited(code.as_bytes(), edits)).into_owned();
        assert_eq!(access.inspect_invitation(&presented).ok().as_ref(), (presented == code).then_some(&view));
    }
    block_on(access.revoke_invitation(&operator, &view.id)).expect("it exists");
    assert!(access.inspect_invitation(&code).is_err());
    true
}
