//! SSH between the ranks of one task, for launchers such as `mpirun`, and a barrier for their scripts.
//!
//! The ranks connect directly, so a restart of the node does not end their sessions. They derive one key from the secret
//! that they share, and it is both the host key and the only key that may log in.

mod barrier;

use crate::{Entry, ssh};
use adapter_contract::gang::{ADDRESSES_VARIABLE, KEY_VARIABLE, RANK_VARIABLE};
use barrier::Barrier;
use russh::keys::PrivateKey;
use russh::keys::ssh_key::LineEnding;
use russh::keys::ssh_key::private::Ed25519Keypair;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Below the ports of `MASTER_PORT` and of outgoing connections. The ranks of a task take consecutive ones, and
/// the barrier takes the next.
const FIRST_PORT: usize = 10_000;
const PORTS: usize = 10_000;
/// Of the variables that choose how Open MPI 4 and 5 log in to other hosts.
const MPI_LAUNCH_PREFIXES: [&str; 2] = ["OMPI_MCA_plm_rsh_", "PRTE_MCA_plm_ssh_"];

/// This rank's place among the others.
pub struct Ranks {
    key: PrivateKey,
    address: SocketAddr,
    barrier: Barrier,
}

impl Ranks {
    /// Takes the shared secret out of `variables`, writes the client's files to `TMPDIR`, and adds the variables that lead
    /// to them. `None` for a run on one server.
    pub fn prepare(variables: &mut BTreeMap<String, Vec<u8>>) -> io::Result<Option<Self>> {
        let Some(secret) = variables.remove(KEY_VARIABLE) else { return Ok(None) };
        let text =
            |name: &str| String::from_utf8_lossy(variables.get(name).map_or(&[][..], Vec::as_slice)).into_owned();
        let hosts: Result<Vec<IpAddr>, _> = text(ADDRESSES_VARIABLE).split(',').map(str::parse::<IpAddr>).collect();
        let hosts = hosts.map_err(|_| io::Error::other("the address of a rank is unknown"))?;
        let offset = Sha256::digest([&b"port"[..], &secret[..]].concat());
        let offset = usize::from(u16::from_be_bytes([offset[0], offset[1]]));
        let port = |rank: usize| (FIRST_PORT + (offset + rank) % PORTS) as u16;
        let rank: usize = text(RANK_VARIABLE).parse().map_err(io::Error::other)?;
        let address = SocketAddr::new(*hosts.get(rank).ok_or(io::ErrorKind::InvalidInput)?, port(rank));
        std::net::TcpListener::bind(address).map_err(|error| io::Error::other(format!("{address}: {error}")))?;
        let key = PrivateKey::from(Ed25519Keypair::from_seed(&<[u8; 32]>::from(Sha256::digest(&secret))));

        let folder = format!("{}/causeway-ranks", text("TMPDIR"));
        let chips = text("CAUSEWAY_CHIPS").parse::<u32>().ok().filter(|chips| *chips > 0);
        let devices = text("CAUSEWAY_DEVICE_COUNT").parse::<u32>().ok();
        let slots = devices.or(chips).or(text("CAUSEWAY_CPUS").parse::<u32>().ok()).unwrap_or(1);
        let (mut config, mut hostfile) = (String::new(), String::new());
        for (rank, host) in hosts.iter().enumerate() {
            config += &format!("Host rank{rank} {host}\n  HostName {host}\n  Port {}\n", port(rank));
            hostfile += &format!("rank{rank} slots={slots}\n");
        }
        // Another rank may still be pulling its image or downloading.
        config += &format!(
            "Host *\n  IdentityFile \"{folder}/key\"\n  IdentitiesOnly yes\n  BatchMode yes\n  HostKeyAlias ranks\n  \
             UserKnownHostsFile \"{folder}/known_hosts\"\n  StrictHostKeyChecking yes\n  CheckHostIP no\n  \
             ConnectionAttempts 3600\n"
        );
        let known_hosts = format!("ranks {}\n", key.public_key().to_openssh().map_err(io::Error::other)?);
        let private = key.to_openssh(LineEnding::LF).map_err(io::Error::other)?;
        std::fs::DirBuilder::new().mode(0o700).create(&folder)?;
        for (name, mode, content) in [
            ("key", 0o600, private.as_str()),
            ("known_hosts", 0o600, known_hosts.as_str()),
            ("ssh_config", 0o600, config.as_str()),
            ("hostfile", 0o600, hostfile.as_str()),
            ("causeway-ssh", 0o700, include_str!("causeway-ssh.sh")),
            ("causeway-mpirun", 0o700, include_str!("causeway-mpirun.sh")),
            ("causeway-barrier", 0o700, include_str!("causeway-barrier.sh")),
        ] {
            let path = Path::new(&folder).join(name);
            std::fs::File::options()
                .write(true)
                .create_new(true)
                .mode(mode)
                .open(path)?
                .write_all(content.as_bytes())?;
        }

        let barrier = Barrier {
            folder: folder.clone().into(),
            rank,
            ranks: hosts.len(),
            address: SocketAddr::new(hosts[0], port(hosts.len())),
            token: Sha256::digest([&b"barrier"[..], &secret[..]].concat()).into(),
        };
        barrier.prepare()?;

        for (name, value) in [("agent", format!("{folder}/causeway-ssh")), ("no_tree_spawn", "1".to_owned())] {
            for prefix in MPI_LAUNCH_PREFIXES {
                variables.entry(format!("{prefix}{name}")).or_insert_with(|| value.clone().into_bytes());
            }
        }
        variables.entry("PATH".to_owned()).or_default().extend(format!(":{folder}").bytes());
        variables.insert("CAUSEWAY_HOSTFILE".to_owned(), format!("{folder}/hostfile").into_bytes());
        Ok(Some(Self { key, address, barrier }))
    }

    /// Accepts the other ranks' connections.
    pub async fn serve(self, entry: Arc<Entry>) {
        tokio::spawn(self.barrier.serve());

        let Ok(listener) = tokio::net::TcpListener::bind(self.address).await else { return };
        loop {
            let Ok((stream, _)) = listener.accept().await else {
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            };
            let _ = stream.set_nodelay(true);
            let (entry, key) = (Arc::clone(&entry), self.key.clone());
            tokio::spawn(async move {
                // The session ends with this copy, if the client does not log in.
                let ((near, far), (logged_in, login)) =
                    (tokio::io::duplex(crate::PIPE_BYTES), tokio::sync::oneshot::channel());
                tokio::spawn(ssh::serve(entry, far, Some((key, logged_in))));
                let stranger = async {
                    if matches!(tokio::time::timeout(Duration::from_secs(30), login).await, Ok(Ok(()))) {
                        std::future::pending::<()>().await;
                    }
                };
                tokio::select! {
                    _ = adapter_stream::splice(stream, near) => {}
                    () = stranger => {}
                }
            });
        }
    }
}
