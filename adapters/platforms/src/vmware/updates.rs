//! Change notifications for machines, through a property collector filter and `WaitForUpdatesEx` long polls.
//!
//! A run's machine is named after the run's tag. Time limits and unfinished clones cause no notification, so the poller
//! in `runs` handles them.

use super::adapter::VmwareAdapter;
use super::soap::{CallError, Content};
use super::xml::{Element, escaped};
use crate::southbound::parse_tag;
use adapter_contract::contract::{Adapter as _, RunKey};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Traversal from the root through all folders, and through data centres to their machine folders.
const EVERYWHERE: &str = r#"<selectSet xsi:type="TraversalSpec"><name>folders</name><type>Folder</type><path>childEntity</path><skip>false</skip><selectSet xsi:type="SelectionSpec"><name>folders</name></selectSet><selectSet xsi:type="SelectionSpec"><name>centres</name></selectSet></selectSet><selectSet xsi:type="TraversalSpec"><name>centres</name><type>Datacenter</type><path>vmFolder</path><skip>false</skip><selectSet xsi:type="SelectionSpec"><name>folders</name></selectSet></selectSet>"#;

fn filter(content: &Content) -> String {
    format!(
        r#"<CreateFilter xmlns="urn:vim25"><_this type="PropertyCollector">{}</_this><spec><propSet><type>VirtualMachine</type><pathSet>name</pathSet><pathSet>runtime.powerState</pathSet></propSet><objectSet><obj type="Folder">{}</obj><skip>true</skip>{EVERYWHERE}</objectSet></spec><partialUpdates>false</partialUpdates></CreateFilter>"#,
        content.property_collector, content.root_folder
    )
}

fn wait(content: &Content, version: &str, seconds: u64) -> String {
    format!(
        r#"<WaitForUpdatesEx xmlns="urn:vim25"><_this type="PropertyCollector">{}</_this><version>{}</version><options><maxWaitSeconds>{seconds}</maxWaitSeconds></options></WaitForUpdatesEx>"#,
        content.property_collector,
        escaped(version)
    )
}

/// The state accumulated from one filter's updates.
#[derive(Default)]
struct FilterState {
    /// The last update version. Empty before the first response, which lists all machines.
    version: String,
    /// Run keys by the vCenter ID of their machine.
    runs: BTreeMap<String, RunKey>,
}

impl FilterState {
    /// Applies a response and returns the runs whose machines changed. A response without changes is empty.
    fn take(&mut self, response: &Element) -> Vec<RunKey> {
        let Some(update_set) = response.child("returnval") else { return Vec::new() };
        update_set.text_at("version").clone_into(&mut self.version);
        let mut changed = Vec::new();
        for update in update_set.all("filterSet").flat_map(|filter| filter.all("objectSet")) {
            let id = update.text_at("obj");
            let name = update.all("changeSet").find(|change| change.text_at("name") == "name");
            if let Some(key) = name.and_then(|name| parse_tag(name.text_at("val"))) {
                self.runs.insert(id.to_owned(), key);
            }
            let gone = update.text_at("kind") == "leave";
            changed.extend(if gone { self.runs.remove(id) } else { self.runs.get(id).copied() });
        }
        changed
    }
}

impl VmwareAdapter {
    /// While any runs are active, refreshes a run as soon as the vCenter reports a change to its machine.
    pub(super) async fn follow(self: Arc<Self>) {
        loop {
            tokio::time::sleep(Duration::from_millis(self.config.poll_ms)).await;
            if self.has_active_runs()
                && let Err(error) = self.listen().await
            {
                let error = self.refusal(error);
                tracing::debug!(%error, "vCenter change notifications failed; polling more often");
            }
        }
    }

    async fn listen(&self) -> Result<(), CallError> {
        let made = self.soap.call(filter).await?;
        let result = self.receive_updates().await;
        self.notifications_work.store(false, Ordering::Relaxed);
        // Otherwise the filter would last as long as the session.
        let filter = escaped(made.text_at("returnval"));
        let _ = self
            .soap
            .call(|_| {
                format!(
                    r#"<DestroyPropertyFilter xmlns="urn:vim25"><_this type="PropertyFilter">{filter}</_this></DestroyPropertyFilter>"#
                )
            })
            .await;
        result
    }

    async fn receive_updates(&self) -> Result<(), CallError> {
        // Stay well below the request timeout.
        let seconds = (self.config.request_ms / 2000).max(1);
        let mut state = FilterState::default();
        while self.has_active_runs() {
            let response = self.soap.call(|content| wait(content, &state.version, seconds)).await?;
            let changed = state.take(&response);
            if state.version.is_empty() {
                // The session was replaced, and the new one has no filter.
                return Err(CallError::Down("the update filter returned no machines".to_owned()));
            }
            self.notifications_work.store(true, Ordering::Relaxed);
            for key in changed {
                if self.is_active(&key)
                    && let Err(error) = self.status(key).await
                {
                    tracing::debug!(task = %key.task, %error, "failed to refresh a run whose machine changed");
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::southbound::tag_of;
    use crate::vmware::xml::parse;
    use cpi::ids::{Epoch, Fence, MemberId, TaskId};

    fn answer(version: u32, kind: &str, id: &str, change: (&str, &str)) -> Element {
        let (name, value) = change;
        let change = format!("<changeSet><name>{name}</name><op>assign</op><val>{value}</val></changeSet>");
        let update = format!("<objectSet><kind>{kind}</kind><obj>{id}</obj>{change}</objectSet>");
        let set = format!("<version>{version}</version><filterSet><filter>f</filter>{update}</filterSet>");
        parse(&format!("<a><returnval>{set}</returnval></a>")).unwrap()
    }

    #[test]
    fn changes_to_run_machines_are_reported_until_deletion() {
        let fence = Fence { epoch: Epoch { counter: 1, member: MemberId(1) }, attempt: 1 };
        let key = RunKey { task: TaskId([9; 16]), fence };
        let mut state = FilterState::default();
        assert!(state.take(&answer(1, "enter", "vm-1", ("name", "somebody's"))).is_empty());
        assert_eq!(state.take(&answer(2, "enter", "vm-2", ("name", tag_of(key).as_str()))), [key]);
        let power = ("runtime.powerState", "poweredOff");
        assert!(state.take(&answer(3, "modify", "vm-1", power)).is_empty());
        assert_eq!(state.take(&answer(4, "modify", "vm-2", power)), [key]);
        // The long poll timed out without changes.
        assert!(state.take(&parse("<a/>").unwrap()).is_empty());
        assert_eq!(state.version, "4");
        assert_eq!(state.take(&answer(5, "leave", "vm-2", power)), [key]);
        assert!(state.take(&answer(6, "modify", "vm-2", power)).is_empty());
    }
}
