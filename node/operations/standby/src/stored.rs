//! `standby/pair.json`: what a node keeps about its pair. It is neither mirrored nor in backups.

use crate::addresses::NodeInfo;
use crate::layout::{Layout, create_folder, found};
use crate::link::Secret;
use adapter_contract::vault::replace_file;
use consensus_registry::pair::State;
use node_api::time::timestamp;
use serde::{Deserialize, Serialize};
use std::io;

const FILE: &str = "pair.json";

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Stored {
    pub state: State,
    /// The pair's secret, which is new at each join.
    pub secret: Option<Secret>,
    pub peer: Option<NodeInfo>,
    /// The host by which the other node has reached this one.
    pub host: Option<String>,
    /// An unused invitation, and when it expires.
    pub invitation: Option<(Secret, jiff::Timestamp)>,
    /// The fingerprint of the secret with which this node joined.
    pub joined_with: Option<String>,
    /// Whether this was a standby that the active node has removed.
    #[serde(default)]
    pub is_removed: bool,
}

impl Stored {
    pub fn new(state: State) -> Self {
        Self { state, secret: None, peer: None, host: None, invitation: None, joined_with: None, is_removed: false }
    }

    pub fn load(layout: &Layout) -> io::Result<Option<Self>> {
        let path = layout.own(FILE);
        let read = || -> io::Result<Option<Self>> {
            Ok(found(std::fs::read(&path))?.map(|bytes| serde_json::from_slice(&bytes)).transpose()?)
        };
        read().map_err(|error| io::Error::new(error.kind(), format!("failed to read {}: {error}", path.display())))
    }

    /// Durable on return.
    pub fn save(&self, layout: &Layout) -> io::Result<()> {
        let path = layout.own(FILE);
        if !path.exists() {
            create_folder(&layout.own(""))?;
            crate::layout::sync(&layout.root)?;
        }
        replace_file(&path, &serde_json::to_vec_pretty(self)?)
    }

    pub fn valid_invitation(&self) -> Option<Secret> {
        self.invitation.clone().filter(|(_, until)| *until > timestamp()).map(|(secret, _)| secret)
    }
}
