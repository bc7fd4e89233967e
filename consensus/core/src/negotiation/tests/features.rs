//! Job features: only pools that support them run a task.

use super::net::Net;
use super::{submission, task, task_id};
use crate::admission::Release;
use crate::custody::{Custodian, CustodyConfig};
use crate::negotiation::read_document;
use crate::negotiation::{Input, NegotiationConfig, Restrictions, Submission};
use consensus_base::codec::{FRAME_BYTES_MAX, decode, encode};
use consensus_base::time::{Monotonic, Now, Timestamp};
use cpi::ids::MemberId;
use cpi::reason::{Reason, ReasonCode};
use cpi::task::job::JobFeatures;
use cpi::task::{Durability, TaskDocument};
use serde_json::{Value, json};

const NEXT: Release = Release(Release::CURRENT.0 + 1);

fn document(fields: Value) -> Vec<u8> {
    let mut document = json!({ "name": "story", "command": ["/bin/true"] });
    document.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    serde_json::to_vec(&serde_json::from_value::<TaskDocument>(document).unwrap()).unwrap()
}

/// An origin without servers, and a region with one server for each set of features.
fn regions(features: &[JobFeatures], commit_if: bool) -> Net {
    let pools: Vec<(u32, u64)> = std::iter::once((0, 0)).chain(features.iter().map(|_| (1, 0))).collect();
    let mut net = Net::of(&pools, NegotiationConfig { commit_if, ..NegotiationConfig::default() });
    for (node, features) in features.iter().enumerate() {
        let job_features = [("p".to_owned(), *features)].into();
        net.feed(node + 1, Input::Restrict(Restrictions { job_features, ..Restrictions::default() }));
    }
    net.gossip();
    net
}

fn submit_with_secret(net: &mut Net) -> Option<usize> {
    let document = document(json!({ "secrets": ["TOKEN"] })).into();
    net.feed(0, Input::Submit(Box::new(Submission { document, ..submission(1, &task()) })));
    net.settle();
    net.holder(0, task_id(1))
}

#[test]
fn every_feature_is_found_in_a_document() {
    let digest = cpi::ids::ContentDigest::of(b"x").to_string();
    for (fields, expected) in [
        (json!({ "outputs": [{ "path": "out" }], "env": { "A": "secret" } }), JobFeatures::NONE),
        (json!({ "outputs": [{ "path": "out/" }] }), JobFeatures::FOLDERS),
        (
            json!({ "inputs": [{ "path": ".", "digest": digest, "size_bytes": 1, "folder": true }] }),
            JobFeatures::FOLDERS,
        ),
        (json!({ "inputs": [{ "path": "in", "from": "s3://bucket/key" }] }), JobFeatures::URLS),
        (json!({ "secrets": ["TOKEN"] }), JobFeatures::SECRETS),
        (json!({ "checkpoint": { "path": "saved" } }), JobFeatures::CHECKPOINTS),
        (json!({ "grace_period": "1m" }), JobFeatures::GRACE_PERIOD),
        (json!({ "image_pull_secret": "LOGIN" }), JobFeatures::IMAGE_PULL_SECRET),
        (json!({ "args": [] }), JobFeatures::ARGS),
        (json!({ "user": "root" }), JobFeatures::ROOT),
    ] {
        assert_eq!(read_document(&document(fields.clone())).unwrap().features(), expected, "{fields}");
    }
}

#[test]
fn a_task_runs_only_where_its_features_are_supported() {
    for commit_if in [false, true] {
        let mut net = regions(&[JobFeatures::NONE, JobFeatures::URLS, JobFeatures::SECRETS], commit_if);
        assert_eq!(submit_with_secret(&mut net), Some(3));
        let stats = net.provider(1).provider().stats();
        assert!(stats.offers == 0 && stats.declines.is_empty(), "a pool without features is not asked");
        assert_eq!(net.provider(2).provider().stats().offers, 0);
    }
}

#[test]
fn a_task_that_no_pool_supports_fails_and_names_the_feature() {
    for features in [JobFeatures::NONE, JobFeatures::URLS] {
        let mut net = regions(&[features], true);
        assert_eq!(submit_with_secret(&mut net), None);
        let end = net.nodes[0].disk.custody[&task_id(1)].end.clone().expect("the task has ended");
        let reason = end.reason.clone().unwrap();
        assert_eq!(reason.code, ReasonCode::BackendUnsupported);
        assert!(reason.detail.contains("does not support secrets"), "{reason}");
    }
}

#[test]
fn a_task_waits_for_a_closed_pool_that_supports_it() {
    let mut net = regions(&[JobFeatures::NONE], true);
    let mut pools = vec![net.nodes[1].pools[0].clone(); 2];
    (pools[1].spec.name, pools[1].spec.cordoned) = ("q".to_owned(), true);
    let job_features = [("p".to_owned(), JobFeatures::URLS), ("q".to_owned(), JobFeatures::SECRETS)].into();
    net.feed(1, Input::Pools(pools));
    net.feed(1, Input::Restrict(Restrictions { job_features, ..Restrictions::default() }));
    net.gossip();
    assert_eq!((submit_with_secret(&mut net), net.end(0, task_id(1))), (None, None));
    net.feed(1, Input::Cordon { pool: "q".to_owned(), cordoned: false });
    net.gossip();
    for _ in 0..10 {
        net.settle();
        net.wait(500);
    }
    net.settle();
    assert_eq!(net.nodes[1].disk.leases.values().map(|lease| lease.target.pool.as_str()).collect::<Vec<_>>(), ["q"]);
}

#[test]
fn a_member_below_the_min_release_is_no_custodian() {
    let now = Now { mono: Monotonic(0), wall: Timestamp(0) };
    let mut custodian = Custodian::new(MemberId(1), CustodyConfig::default(), 1);
    for member in (1..=6).map(MemberId) {
        let (city, country) = (member.to_string(), "CN".to_owned());
        custodian.handle(now, crate::custody::Input::Member { member, city, country, active: true });
        custodian.handle(now, crate::custody::Input::Reachable { member, reachable: true });
        custodian.set_release(member, if member.0 == 1 || member.0 >= 5 { NEXT } else { Release::CURRENT });
    }
    let choose = |custodian: &Custodian, min_release| {
        let mut chosen = custodian.choose_for(&[], Some(Durability::Quorum), min_release).unwrap();
        chosen.sort();
        chosen
    };
    assert_eq!(choose(&custodian, NEXT), [1, 5, 6].map(MemberId));
    custodian.set_release(MemberId(6), Release::CURRENT);
    assert_eq!(choose(&custodian, NEXT), [MemberId(1)], "member 6 was downgraded");
    assert_eq!(choose(&custodian, Release::CURRENT).len(), 3);
}

#[test]
fn newer_reason_codes_are_encoded_as_released_ones() {
    let released = ReasonCode::ALL.iter().position(|code| *code == ReasonCode::Queued).unwrap();
    for (code, detail) in ReasonCode::ALL.iter().flat_map(|code| ["", "why", "[oom] x"].map(|text| (*code, text))) {
        let reason = Reason::new(code, detail);
        let bytes = encode(1, &reason).unwrap();
        assert_eq!(decode::<Reason>(1, &bytes, FRAME_BYTES_MAX).unwrap(), reason);
        let older: (u32, String) = decode(1, &bytes, FRAME_BYTES_MAX).unwrap();
        assert!(older.0 as usize <= released, "{code}");
        let seen = ReasonCode::ALL[older.0 as usize];
        assert_eq!((seen.fault(), seen.is_retryable()), (code.fault(), code.is_retryable()));
        assert_eq!(json!(reason)["code"], code.code());
    }
    // Custodians compare the digests of encoded outcomes, so encoding again must give the same bytes.
    let long = encode(1, &Reason::new(ReasonCode::ImageMissing, "\u{1f600}".repeat(400))).unwrap();
    assert_eq!(encode(1, &decode::<Reason>(1, &long, FRAME_BYTES_MAX).unwrap()).unwrap(), long);
    assert_eq!(decode::<(u32, String)>(1, &long, FRAME_BYTES_MAX).unwrap().1.chars().count(), 400);
}

#[test]
fn a_task_waits_for_a_region_below_its_min_release() {
    let mut net = regions(&[JobFeatures::SECRETS], true);
    net.update(0, |machine, _| machine.set_release(MemberId(2), Release(Release::BASELINE.0 - 1)));
    assert_eq!((submit_with_secret(&mut net), net.end(0, task_id(1))), (None, None));

    net.update(0, |machine, _| machine.set_release(MemberId(2), Release::CURRENT));
    for _ in 0..10 {
        net.wait(1_000);
        net.settle();
    }
    assert_eq!(net.holder(0, task_id(1)), Some(1));
}
