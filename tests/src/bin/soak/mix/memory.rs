//! The memory of each node after each event.

use super::world::World;
use anyhow::Context as _;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt::Write as _;

struct Sample {
    at_s: u64,
    pid: u32,
    anonymous_mib: u64,
}

#[derive(Default)]
pub struct Memory {
    by_region: BTreeMap<String, Vec<Sample>>,
}

impl Memory {
    /// Takes a sample of each region's active node, which must be running.
    pub fn sample(&mut self, world: &World) -> anyhow::Result<()> {
        for region in &world.regions {
            let pid = region.node.process.pid().with_context(|| format!("{} is not running", region.node.name))?;
            let anonymous_mib = e2e::bench::idle::anonymous_mib(pid)? as u64;

            let sample = Sample { at_s: world.shell.elapsed().as_secs(), pid, anonymous_mib };
            self.by_region.entry(region.name.clone()).or_default().push(sample);
        }
        Ok(())
    }

    /// Appends a line for each region to `text`, and returns the samples for the JSON report.
    pub fn write(&self, text: &mut String) -> anyhow::Result<Value> {
        writeln!(text, "\nAnonymous memory of the nodes after each event, in MiB; | marks a new process")?;

        let mut regions = json!({});
        for (region, samples) in &self.by_region {
            write!(text, "{region:20}")?;
            for process in samples.chunk_by(|earlier, later| earlier.pid == later.pid) {
                write!(text, " |")?;
                for sample in process {
                    write!(text, " {}", sample.anonymous_mib)?;
                }
            }
            writeln!(text)?;

            regions[region] = samples
                .iter()
                .map(|sample| json!({ "at_s": sample.at_s, "pid": sample.pid, "anonymous_mib": sample.anonymous_mib }))
                .collect();
        }
        Ok(regions)
    }
}
