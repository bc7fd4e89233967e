//! The script with which a machine joins. It is the machine's user data, which cloud-init runs once, as root.

use super::state::Template;
use cpi::resource::Quantity;

const MIB: u64 = 1 << 20;

impl Template {
    /// What a machine offers to runs. It is stated rather than measured, so that the class is known without a machine.
    pub fn worker_size(&self) -> Quantity {
        let Quantity { memory_bytes, storage_bytes, .. } = self.size;
        let reserve = (memory_bytes / 16).clamp(256 * MIB, 16 << 30);
        Quantity {
            memory_bytes: memory_bytes.saturating_sub(reserve) / MIB * MIB,
            // The rest holds the system, logs and transfers.
            storage_bytes: storage_bytes / 4 * 3 / MIB * MIB,
            ..self.size
        }
    }

    /// The token goes through standard input, where no process list shows it. Exit code 6 means that the node was not
    /// reachable.
    pub fn user_data(&self, name: &str, token: &str) -> String {
        let Quantity { cpu_milli, memory_bytes, storage_bytes, .. } = self.worker_size();
        let (cores, memory, storage) = (cpu_milli / 1000, memory_bytes / MIB, storage_bytes / MIB);
        format!(
            r#"#!/bin/sh
set -e
{setup}
set +ex
until causeway worker join - --name {name} --cores {cores} --memory {memory}MiB --storage {storage}MiB ${{CAUSEWAY_JOIN_OPTIONS:-}} <<TOKEN
{token}
TOKEN
do
  [ $? = 6 ] || exit 1
  sleep 2
done
"#,
            setup = self.setup
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_script_joins_after_the_setup_and_retries_while_the_node_is_unreachable() {
        let folder = tempfile::tempdir().unwrap();
        let size = Quantity { cpu_milli: 8000, memory_bytes: 32 << 30, storage_bytes: 100 << 30, chip_milli: 0 };
        let setup = "causeway() { echo \"$* $(cat)\"; [ -e tried ] || { touch tried; return 6; }; }\nsleep() { :; }\n\
            CAUSEWAY_JOIN_OPTIONS='--dir /scratch'";
        let script = Template { size, setup: setup.to_owned(), ..Template::default() }.user_data("m-1", "secret");
        let done = std::process::Command::new("sh").args(["-c", &script]).current_dir(&folder).output().unwrap();
        let line = "worker join - --name m-1 --cores 8 --memory 30720MiB --storage 76800MiB --dir /scratch secret\n";
        assert_eq!((done.status.code(), String::from_utf8(done.stdout).unwrap()), (Some(0), line.repeat(2)));
    }
}
