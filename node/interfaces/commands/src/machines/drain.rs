//! The machines that `pool drain` and `region drain` wait for.

use super::list_if_available;
use crate::Client;
use crate::exit::CliError;
use crate::output::Output;
use node_api::machines::MachineState;
use std::collections::BTreeMap;

/// What a drain has reported about the machines of its pools.
#[derive(Default)]
pub(crate) struct DrainedMachines {
    /// The last reported state, by id.
    reported: BTreeMap<String, MachineState>,
    has_advised: bool,
}

impl DrainedMachines {
    /// Returns the ids of the machines that are not stopped, and reports each machine whose state is new.
    pub async fn poll(
        &mut self,
        output: &Output,
        client: &Client,
        pool: Option<&str>,
    ) -> Result<Vec<String>, CliError> {
        let query = vec![("pool", pool.map(str::to_owned))];
        let Some(page) = list_if_available(client, "/v1/hosted-machines", query).await? else { return Ok(Vec::new()) };
        let mut awaited = Vec::new();

        for machine in page.items.iter().filter(|machine| machine.state.exists()) {
            let is_stopped = machine.state == MachineState::Stopped;
            if !is_stopped {
                awaited.push(machine.id.clone());
            }

            if self.reported.insert(machine.id.clone(), machine.state) != Some(machine.state) {
                let named = format!("machine {} of {} in pool {}", machine.id, machine.origin, machine.pool);
                output.say(match is_stopped {
                    true => format!("{named} is stopped; its disk still holds its owner's data"),
                    false => format!("waiting for {named}, which is {}", machine.state.name()),
                });
            }
        }

        if !awaited.is_empty() && !self.has_advised {
            self.has_advised = true;
            output.say(
                "a machine runs until its owner, `causeway machine stop ID --hosted` or the drain's --deadline stops it; \
                 its disk is kept",
            );
        }
        Ok(awaited)
    }
}
