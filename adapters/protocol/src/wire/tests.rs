//! Tests that wire conversions round-trip and reject values that the contract forbids.

use super::*;
use adapter_contract::contract::{
    AdapterError, RunEnd, RunKey, RunOutput, RunRequest, RunState, RunStatus, RunVolume, Usage,
};
use adapter_contract::resources::{Resource, ResourceState, ResourceTag};
use adapter_contract::role::{ReplicaNetwork, RunRole};
use cpi::ids::{Epoch, Fence, MemberId, TaskId};
use cpi::reason::{Reason, ReasonCode};
use cpi::resource::Quantity;
use std::collections::BTreeMap;

fn key() -> RunKey {
    RunKey { task: TaskId([7; 16]), fence: Fence { epoch: Epoch { counter: 3, member: MemberId(9) }, attempt: 2 } }
}

fn request() -> RunRequest {
    RunRequest {
        key: key(),
        pool: "池".to_owned(),
        class: "h800-8".to_owned(),
        need: Quantity { cpu_milli: 1, memory_bytes: 2, storage_bytes: 3, chip_milli: 143 },
        ranks: 4,
        command: vec!["sh".to_owned(), String::new()],
        image: None,
        env: BTreeMap::from([("名前".to_owned(), "x=y\n".to_owned())]),
        inputs: Vec::new(),
        outputs: vec![RunOutput { path: "out".to_owned(), optional: true }],
        volumes: vec![RunVolume { name: "spill-1".to_owned(), path: "tmp/溢".to_owned(), size_bytes: 1 << 40 }],
        max_runtime_ms: u64::MAX,
        lease_ttl_ms: 1,
        freeze_on_lapse: true,
        role: RunRole::Batch,
        first_task: Some(TaskId([9; 16])),
    }
}

#[test]
fn a_request_round_trips() {
    let there = proto::SubmitRequest::from(request());
    assert_eq!(RunRequest::try_from(there.clone()), Ok(request()));
    let mut wrong = there;
    wrong.volumes[0].name = "../up".to_owned();
    assert_eq!(RunRequest::try_from(wrong).unwrap_err().field, "volumes.name");
}

#[test]
fn a_role_round_trips_in_its_field_and_in_the_variable_of_0_5() {
    let cause = "slirp4netns: not found".to_owned();
    let roles = [
        (RunRole::Batch, "batch"),
        (RunRole::Replica(ReplicaNetwork::Pool), "replica"),
        (RunRole::Replica(ReplicaNetwork::Own), "replica-own-network"),
        (RunRole::Replica(ReplicaNetwork::Shared(cause)), "replica-shared-network:slirp4netns: not found"),
        (RunRole::Workspace { ready_file: None }, "workspace"),
        (RunRole::Workspace { ready_file: Some(".ready".to_owned()) }, "workspace:.ready"),
        (RunRole::Snapshot { streamed_output: Some("volume.tar".to_owned()) }, "snapshot:volume.tar"),
    ];

    for (role, text) in roles {
        let run = RunRequest { role, ..request() };
        let sent = proto::SubmitRequest::from(run.clone());
        assert_eq!(sent.env["CAUSEWAY_RUN_ROLE"], text);

        let without_field = proto::SubmitRequest { role: None, ..sent.clone() };
        assert_eq!(RunRequest::try_from(without_field), Ok(run.clone()));
        assert_eq!(RunRequest::try_from(sent), Ok(run));
    }
}

#[test]
fn a_tasks_variables_do_not_change_its_role() {
    let mut run = request();
    run.env.insert("SERVICE_OWN_NETWORK".to_owned(), "1".to_owned());
    let expected = run.clone();
    run.env.insert("CAUSEWAY_RUN_ROLE".to_owned(), "replica".to_owned());

    let mut sent = proto::SubmitRequest::from(run);
    assert_eq!(sent.env["CAUSEWAY_RUN_ROLE"], "batch");

    sent.env.insert("CAUSEWAY_RUN_ROLE".to_owned(), "replica".to_owned());
    assert_eq!(RunRequest::try_from(sent), Ok(expected));
}

#[test]
fn a_run_end_round_trips_and_an_empty_one_is_rejected() {
    let end = RunEnd {
        exit_code: Some(0),
        signal: None,
        reason: Some(Reason::new(ReasonCode::OutputMissing, "out")),
        usage: Usage { wall_ms: 1, cpu_ms: 2, memory_peak_bytes: 3 },
        outputs: Vec::new(),
    };
    let status = RunStatus { key: key(), state: RunState::Ended(end) };
    assert_eq!(RunStatus::try_from(proto::RunStatus::from(status.clone())), Ok(status.clone()));
    let mut wrong = proto::RunStatus::from(status);
    wrong.end = Some(proto::RunEnd::default());
    assert_eq!(RunStatus::try_from(wrong.clone()).unwrap_err().field, "end");
    wrong.state = 99;
    assert_eq!(RunStatus::try_from(wrong).unwrap_err().field, "state");
}

#[test]
fn a_server_with_more_free_than_it_has_is_refused() {
    let mut server = proto::Server {
        id: "n1".to_owned(),
        total: Some(proto::Quantity { cpu_milli: 1000, ..Default::default() }),
        free: Some(proto::Quantity { cpu_milli: 1001, ..Default::default() }),
        ..Default::default()
    };
    assert_eq!(adapter_contract::resources::Server::try_from(server.clone()).unwrap_err().field, "server.free");
    server.free = Some(proto::Quantity::default());
    server.partitions = vec![proto::Partition { profile: "1g.10gb".to_owned(), chip_milli: 0, total: 7, free: 7 }];
    assert_eq!(adapter_contract::resources::Server::try_from(server).unwrap_err().field, "server.partitions");
}

#[test]
fn a_fault_keeps_its_reason_and_an_unknown_code_is_named() {
    let error = AdapterError::passing(ReasonCode::QuotaExceeded, "8 of 8 chips");
    assert_eq!(fault_of(&status_of(&error)), Some(error));
    // A status without a Fault means a malfunction, not a rejection.
    assert_eq!(fault_of(&tonic::Status::internal("panicked")), None);
    let fault = proto::Fault {
        retryable: true,
        fault: String::new(),
        reason: Some(proto::Reason { code: "tuesday".to_owned(), detail: "a\u{7}b".to_owned() }),
    };
    let bytes = prost::Message::encode_to_vec(&fault);
    let known = fault_of(&tonic::Status::with_details(tonic::Code::Aborted, "", bytes.into())).unwrap();
    assert_eq!(known.reason.code, ReasonCode::Internal);
    assert!(known.reason.detail.contains("tuesday") && known.reason.detail.contains("a b"), "{known:?}");
}

#[test]
fn negotiation_picks_the_highest_common_version() {
    assert_eq!(agree((1, 2), (1, 2)), Some(2));
    assert_eq!(agree((1, 2), (1, 1)), Some(1));
    assert_eq!(agree((2, 3), (1, 2)), Some(2));
    assert_eq!(agree((1, 2), (3, 7)), None);
    assert_eq!(agree((1, 2), (0, 0)), None);
}

#[test]
fn a_response_about_another_machine_is_rejected() {
    let (asked, other) = (ResourceTag(TaskId([1; 16])), ResourceTag(TaskId([2; 16])));
    let answer = |tag| Resource {
        tag,
        state: ResourceState::Released,
        handle: String::new(),
        has: Quantity::default(),
        addresses: Vec::new(),
    };
    assert_eq!(resource_of(asked, answer(asked).into()), Ok(answer(asked)));
    assert_eq!(resource_of(asked, answer(other).into()).unwrap_err().field, "tag");
}
