//! The option `--deadline` of `region drain`, `pool drain` and `worker drain`.

use clap::Args;
use node_api::hosts::DrainRequest;

// A doc comment would replace the verb's help.
#[derive(Debug, Args)]
pub struct DrainArgs {
    /// After this time (as in 2h, or now), the remaining runs get their grace period, save their checkpoints and are
    /// placed again. Rented machines of a pool or region are stopped, and keep their disks.
    #[arg(long, value_name = "TIME", value_parser = seconds)]
    deadline: Option<u64>,
}

impl DrainArgs {
    pub(crate) fn request(&self) -> DrainRequest {
        DrainRequest { deadline_s: self.deadline }
    }
}

fn seconds(text: &str) -> Result<u64, String> {
    if matches!(text, "now" | "0" | "0s") { Ok(0) } else { Ok(crate::duration(text)?.as_secs()) }
}
