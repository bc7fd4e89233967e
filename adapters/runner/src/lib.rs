//! `causeway-runner`, the small program that a platform's job executes, and the node's runner gateway that it connects
//! to.
//!
//! ```text
//!  node: PluginAdapter -- RunnerGateway <==== one gRPC stream, dialled by the runner ==== causeway-runner -- command
//!              |                                                                              ^
//!              `-- plugin -- platform (Slurm, Kubernetes, a server) -- starts a job ----------'
//! ```
//!
//! A backend with the `by_runner` capability only has to start `causeway-runner` on its platform, with the ticket in
//! its environment. Inputs, logs, outputs, usage, the lease and the result travel between runner and gateway. Facts
//! that only the platform knows (queued, node lost, out of memory, time limit) still come from the plugin; the
//! `adapter-host` crate reports them to the run's coordinator at the gateway.

mod announce;
mod attend;
mod certificate;
mod checkpoints;
mod chunks;
mod config;
mod contact;
mod coordination;
mod deliveries;
mod files;
mod gang;
pub mod gateway;
mod inner;
mod jobs;
mod logs;
pub mod program;
mod rank_checkpoints;
mod record;
mod routes;
mod run;
mod tunnels;
mod usage;

pub use adapter_contract::run_key::{key_of, name_of};
pub use config::{GatewayConfig, GatewayError, GatewayTls};
pub use gateway::RunnerGateway;

use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;

pub use adapter_protocol::run as proto;

/// The protocol version between runner and gateway.
pub const RUN_PROTOCOL: u32 = 1;
/// The largest piece of a log, an input or an output.
pub const PIECE_BYTES_MAX: usize = 256 << 10;
/// The largest message: a piece, or an order with a long command.
pub const MESSAGE_BYTES_MAX: usize = 4 << 20;

fn mac(secret: &[u8], name: &str) -> Hmac<Sha256> {
    let mut mac = Hmac::<Sha256>::new_from_slice(secret).expect("HMAC takes keys of any length");
    mac.update(b"causeway run desk 1\0");
    mac.update(name.as_bytes());
    mac
}

/// A run's token: an HMAC of its name under the node's secret, so it stays valid after a restart.
fn token(secret: &[u8], name: &str) -> String {
    data_encoding::BASE64URL_NOPAD.encode(&mac(secret, name).finalize().into_bytes())
}

/// Compares in constant time.
fn is_token(secret: &[u8], name: &str, given: &str) -> bool {
    let given = data_encoding::BASE64URL_NOPAD.decode(given.as_bytes());
    given.is_ok_and(|given| mac(secret, name).verify_slice(&given).is_ok())
}

/// Installs `ring` as the default rustls provider, since a build may contain two. The first installation in a process
/// wins.
pub fn choose_crypto() {
    adapter_dial::tls::install_provider();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_for_one_run_and_one_secret() {
        let token = token(b"secret", "a-1.m1.1");
        assert!(is_token(b"secret", "a-1.m1.1", &token));
        assert!(!is_token(b"secret", "a-1.m1.2", &token) && !is_token(b"other", "a-1.m1.1", &token));
        assert!(!is_token(b"secret", "a-1.m1.1", "") && !is_token(b"secret", "a-1.m1.1", "%%%"));
    }
}
