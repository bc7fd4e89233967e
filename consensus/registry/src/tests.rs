//! Tests of the registry over an in-memory state.

use super::command::{JoinRequest, Registration};
use super::kv::MemoryKv;
use super::*;
use consensus_base::envelope::{Envelope, Federation, StatementKind};
use consensus_base::time::Timestamp;
use cpi::ids::MemberId;
use cpi::resource::RegionPlace;
use ed25519_dalek::{Signer as _, SigningKey};
use std::sync::Arc;

mod assembly;
mod attendance;
mod ballots;
mod catalog;
mod differences;
mod dormancy;
mod governance;
mod governance_formats;
mod members;
mod pairs;
mod probation;
mod releases;
mod search;
mod statements;
mod votes;

pub(crate) const BEIJING: &str = "cpi:1:C91110108MA00CP019A-GI6450-G110100-A01.GC-VM-2870TF64-20P-400G-INX8480P_800.RS-INX8480P-112-1024G-15T-400~2VHNVZS";
pub(crate) const DALIAN: &str = "cpi:1:C91210231MA00CP027A-GI6450-G210200-B01.IC-CT-1010PF16-8P-800G-NVH800S80_1024.GP-INX8480P-112-2048G-30T-128/N0A1C2D3/GPU/NVH800S80/U5F0C8E1A9B3D4C7E8A1B2C3D4E5F6071~36GEFEP";

fn place(region: &str) -> RegionPlace {
    RegionPlace { region: region.parse().unwrap(), city: "G110100".to_owned(), country: "CN".to_owned() }
}

pub(crate) struct World {
    pub genesis: Genesis,
    pub kv: MemoryKv,
    index: u64,
    time: u64,
    pub federation: Federation,
    pub founder: SigningKey,
    sequence: u64,
}

impl World {
    pub fn new() -> Self {
        let founder = SigningKey::from_bytes(&[1; 32]);
        let genesis = Genesis {
            name: "test".to_owned(),
            founded_at: Timestamp(1000),
            nonce: [9; 16],
            place: place("beijing"),
            transport_key: SigningKey::from_bytes(&[11; 32]).verifying_key().to_bytes(),
            signing_key: founder.verifying_key().to_bytes(),
            addresses: vec!["/ip4/127.0.0.1/udp/1/quic-v1".to_owned()],
            enterprises: vec!["C91110108MA00CP019A".to_owned()],
        };
        let federation = Federation { id: genesis.federation_id(), epoch: 0 };
        let kept = genesis.clone();
        let mut world =
            Self { genesis: kept, kv: MemoryKv::default(), index: 0, time: 1000, federation, founder, sequence: 0 };
        let entry = Entry { stamp: Timestamp(1000), body: EntryBody::Genesis(Box::new(genesis)) };
        assert_eq!(world.apply(&entry), Response::Founded);
        world
    }

    fn apply(&mut self, entry: &Entry) -> Response {
        self.index += 1;
        let mut summary = RegistryState::summary(&self.kv);
        RegistryState::apply(&mut self.kv, &mut summary, self.index, entry)
    }

    pub fn signed(&self, key: &SigningKey, sequence: u64, command: &Command) -> Vec<u8> {
        Envelope::seal(StatementKind::RegistryCommand, self.federation, key, sequence, command.to_bytes()).to_bytes()
    }

    pub fn submit(&mut self, envelope: Vec<u8>) -> Response {
        self.time += 1000;
        let statement = Statement::open(envelope, &self.federation).unwrap();
        self.apply(&Entry { stamp: Timestamp(self.time), body: EntryBody::Statement(Box::new(statement)) })
    }

    /// Sets the leader's clock.
    pub fn set_clock(&mut self, at: Timestamp) {
        self.time = at.0;
    }

    pub fn command(&mut self, key: &SigningKey, command: &Command) -> Response {
        self.sequence += 1;
        let envelope = self.signed(key, self.sequence, command);
        self.submit(envelope)
    }

    pub fn admit(&mut self, region: &str, seed: u8, enterprises: &[&str]) -> (SigningKey, Response) {
        self.admit_with(region, seed, enterprises, &[])
    }

    /// The founder submits an admission with the approvals of `approvers`.
    fn admit_with(
        &mut self,
        region: &str,
        seed: u8,
        enterprises: &[&str],
        approvers: &[&SigningKey],
    ) -> (SigningKey, Response) {
        let (signing, transport) = (SigningKey::from_bytes(&[seed; 32]), SigningKey::from_bytes(&[seed + 100; 32]));
        let nonce = [seed; 16];
        let request = JoinRequest {
            invitation_nonce: nonce,
            place: place(region),
            transport_key: transport.verifying_key().to_bytes(),
            addresses: Vec::new(),
            transport_proof: transport
                .sign(&JoinRequest::transport_claim(&signing.verifying_key().to_bytes(), &nonce))
                .to_bytes()
                .to_vec(),
        };
        let envelope = Envelope::seal(StatementKind::JoinRequest, self.federation, &signing, 1, request.to_bytes());
        let mut admission = Admission {
            invitation_nonce: nonce,
            place: request.place,
            transport_key: request.transport_key,
            signing_key: signing.verifying_key().to_bytes(),
            addresses: Vec::new(),
            enterprises: enterprises.iter().map(|code| (*code).to_owned()).collect(),
            request: envelope.to_bytes(),
            approvals: Vec::new(),
        };
        let digest = Admission::approval_of(&admission.request, &admission.enterprises);
        let approve =
            |key| Envelope::seal(StatementKind::Approval, self.federation, key, 0, digest.to_vec()).to_bytes();
        admission.approvals = approvers.iter().copied().map(approve).collect();
        let founder = self.founder.clone();
        let response = self.command(&founder, &Command::Admit(Box::new(admission)));
        (signing, response)
    }

    pub fn register(&mut self, key: &SigningKey, text: &str) -> ItemOutcome {
        let command = Command::Register { items: vec![Registration { text: text.to_owned() }], release: 1 };
        match self.command(key, &command) {
            Response::Registered(mut items) => items.remove(0),
            other => panic!("{other:?}"),
        }
    }

    /// A vote signed with `key`, valid for an hour.
    pub fn vote(&self, key: &SigningKey, proposal: &Proposal) -> Vec<u8> {
        let vote =
            Vote { motion: proposal.clone(), reason: "because".to_owned(), until: Timestamp(self.time + 3_600_000) };
        Envelope::seal(StatementKind::Vote, self.federation, key, 0, vote.to_bytes()).to_bytes()
    }

    /// The founder submits `proposal` with these members' votes.
    pub fn decide(&mut self, voters: &[&SigningKey], proposal: &Proposal) -> Response {
        let votes = voters.iter().map(|key| self.vote(key, proposal)).collect();
        let founder = self.founder.clone();
        self.command(&founder, &Command::Decide { votes })
    }

    pub(crate) fn reader(&self) -> RegistryReader {
        RegistryReader::new(Arc::new(self.kv.clone()))
    }
}

fn status_proposal(member: u64, changes: u64, status: Standing) -> Proposal {
    Proposal::Standing { member: MemberId(member), changes, standing: status }
}
