//! Cases for what a machine's tenant relies on: a stop loses no data, and no other tenant reaches the machine.
//!
//! The contract shows neither, so the test must be able to look at the platform.

use super::{Outcome, Suite, ensure, text};
use adapter_contract::resources::{PowerAction, Resource, ResourceState};

const CASES: [&str; 2] = ["a_stop_asks_the_guest_first", "a_machine_admits_only_the_node"];
/// The backends whose machines have guests and a network.
const BACKENDS: [&str; 3] = ["openstack", "vmware", "rest"];

/// An attempt to connect to a machine.
#[derive(Debug, Clone)]
pub struct Connection {
    /// Another machine, or `None` for the node.
    pub from: Option<Resource>,
    /// The machine that is connected to.
    pub to: Resource,
}

/// Whether `backend` needs no exception if it does not offer `case`.
pub(super) fn is_optional(backend: &str, case: &str) -> bool {
    CASES.contains(&case) && !BACKENDS.contains(&backend)
}

impl Suite<'_> {
    async fn ready_machine(&self) -> Result<Resource, String> {
        let request = self.machine();
        self.provision_and_wait(&request).await?;
        self.until_machine(request.tag, &ResourceState::Ready).await
    }

    pub(super) async fn a_stop_asks_the_guest_first(&self) -> Outcome {
        let asked_guest = self.disturbances.asked_guest.as_ref();
        let Some(asked_guest) = asked_guest.filter(|_| self.adapter.capabilities().provisions) else {
            return self.not_offered();
        };

        let tag = self.ready_machine().await?.tag;
        let stopped = self.switch(tag, PowerAction::Stop, &ResourceState::Stopped).await?;
        let was_asked = asked_guest(stopped).await;

        self.release_and_wait(tag).await?;
        ensure(was_asked, || "the power was cut without asking the guest".to_owned())
    }

    pub(super) async fn a_machine_admits_only_the_node(&self) -> Outcome {
        if !self.adapter.capabilities().provisions {
            return self.not_offered();
        }

        let limits = self.adapter.limits().await.map_err(text)?;
        if limits.get(&self.options.pool).is_some_and(|limits| limits.unisolated.is_some()) {
            self.note_substitute("the pool declares that it cannot isolate its machines");
            return Ok(());
        }
        let Some(admits) = &self.disturbances.admits else { return self.not_offered() };

        let one = self.ready_machine().await?;
        let other = self.ready_machine().await?;
        let admits_node = admits(Connection { from: None, to: one.clone() }).await;
        let admits_other = admits(Connection { from: Some(other.clone()), to: one.clone() }).await;

        self.release_and_wait(one.tag).await?;
        self.release_and_wait(other.tag).await?;
        ensure(admits_node, || "the machine does not admit the node".to_owned())?;
        ensure(!admits_other, || "the machine admits another tenant's, and its pool does not declare that".to_owned())
    }
}
