//! How a standby joins: with an invitation's token, or with the secret of `standby.secret_file`. Either authenticates one
//! request, whose response holds the pair's own secret.

use crate::addresses::{Local, NodeInfo, host_of, host_text};
use crate::layout::Layout;
use crate::link::{Link, Purpose, Secret};
use crate::service::Standby;
use crate::stored::Stored;
use consensus_registry::pair::{Command, Heartbeat, NodeId, State, Timing};
use node_config::{Config, StandbySection};
use node_membership::join::Membership;
use serde::{Deserialize, Serialize};
use std::io;
use std::time::{Duration, Instant};

const TOKEN_PREFIX: &str = "causeway-standby-1-";
const SECRET_BYTES_MIN: usize = 16;
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Why a standby could not join.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The token is not one.
    #[error("this is not a token of `causeway standby invite`, or it is incomplete")]
    Malformed,
    /// The secret was not accepted.
    #[error("{0}")]
    Denied(String),
    /// The folder, the configuration or the region's state does not permit it.
    #[error("{0}")]
    Conflict(String),
    /// No active node responded in time.
    #[error("no active node admitted this standby at {address}: {cause}")]
    Unavailable {
        /// The address that was dialled.
        address: String,
        /// The last failure.
        cause: String,
    },
    /// A local file is unusable.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Where to join, and with which secret.
pub struct Admission {
    address: String,
    secret: Secret,
    purpose: Purpose,
}

/// The result of [`join`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Joined {
    /// The data folder is now the standby's.
    Now,
    /// It already belonged to a node of the region, and nothing was changed.
    Before,
}

#[derive(Serialize, Deserialize)]
struct Request {
    id: NodeId,
    region: String,
    /// The address that the standby dialled.
    dialled: String,
    node: NodeInfo,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Response {
    Admitted {
        secret: Secret,
        heartbeat: Heartbeat,
        node: NodeInfo,
    },
    /// These two may change soon.
    Unavailable(String),
    Occupied,
    OtherRegion(String),
}

pub(crate) fn token(address: &str, secret: &Secret) -> String {
    let text = format!("{address} {} {}", secret.0, &secret.fingerprint()[..8]);
    format!("{TOKEN_PREFIX}{}", data_encoding::BASE64URL_NOPAD.encode(text.as_bytes()))
}

/// Reads `standby.secret_file`, if it is set.
pub(crate) fn standing_secret(section: &StandbySection) -> io::Result<Option<Secret>> {
    let path = &section.secret_file;
    if path.as_os_str().is_empty() {
        return Ok(None);
    }
    let problem = |cause: String| io::Error::other(format!("`standby.secret_file` {}: {cause}", path.display()));
    let bytes = std::fs::read(path).map_err(|error| problem(error.to_string()))?;
    if bytes.trim_ascii().len() < SECRET_BYTES_MIN {
        return Err(problem(format!("expected at least {SECRET_BYTES_MIN} random bytes")));
    }
    Ok(Some(Secret(data_encoding::HEXLOWER.encode(bytes.trim_ascii()))))
}

impl Admission {
    /// Parses an invitation's token.
    pub fn invited(token: &str) -> Result<Self, JoinError> {
        let parse = || {
            let encoded = token.trim().strip_prefix(TOKEN_PREFIX)?;
            let text = String::from_utf8(data_encoding::BASE64URL_NOPAD.decode(encoded.as_bytes()).ok()?).ok()?;
            let mut parts = text.split(' ');
            let (address, secret) = (parts.next()?.to_owned(), Secret(parts.next()?.to_owned()));
            let is_whole = self::token(&address, &secret) == token.trim();
            is_whole.then_some(Self { address, secret, purpose: Purpose::Invited })
        };
        parse().ok_or(JoinError::Malformed)
    }

    /// Uses `standby.secret_file` with the node at `HOST:PORT`.
    pub fn unattended(address: &str, section: &StandbySection) -> Result<Self, JoinError> {
        let unset = || JoinError::Conflict("joining without a token needs `standby.secret_file`".to_owned());
        let secret = standing_secret(section)?.ok_or_else(unset)?;
        Ok(Self { address: address.to_owned(), secret, purpose: Purpose::Unattended })
    }

    /// Whether the data folder already belongs to a node, so that [`join`] has nothing to do. It needs no lock.
    pub fn is_done(&self, config: &Config) -> Result<bool, JoinError> {
        let stored = Stored::load(&Layout::of(config))?;
        let is_unattended = self.purpose == Purpose::Unattended;
        match stored {
            Some(stored) if stored.is_removed => Ok(false),
            Some(stored) if stored.joined_with == Some(self.secret.fingerprint()) => Ok(true),
            Some(stored) if !stored.state.is_active() => Ok(is_unattended),
            _ if !Membership::path(&config.data.dir).exists() => Ok(false),
            _ if is_unattended => Ok(true),
            _ => Err(JoinError::Conflict(format!(
                "{} holds a node that was last active; a standby needs an empty data folder",
                config.data.dir.display()
            ))),
        }
    }
}

/// Makes the data folder of `config`, which must be locked, that of the region's standby. Retries for up to `wait`. Blocking.
pub fn join(config: &Config, version: String, admission: &Admission, wait: Duration) -> Result<Joined, JoinError> {
    if admission.is_done(config)? {
        return Ok(Joined::Before);
    }
    let Admission { address, secret, purpose } = admission;
    let (local, id, began) = (Local::new(config, version), NodeId(rand::random()), Instant::now());
    let ask = || -> io::Result<(Response, String)> {
        let mut link = Link::dial(address, *purpose, secret)?;
        link.set_timeout(Duration::from_secs(10))?;
        let host = host_text(link.socket.local_addr()?.ip());
        let region = config.region.name.to_string();
        Ok((link.call(&Request { id, region, dialled: address.clone(), node: local.info(&host) })?, host))
    };
    loop {
        let failure = match ask() {
            Ok((Response::Admitted { secret: shared, heartbeat, node }, host)) => {
                let stored = Stored {
                    secret: Some(shared),
                    peer: Some(node),
                    host: Some(host),
                    joined_with: Some(secret.fingerprint()),
                    ..Stored::new(State::joining(id, &heartbeat))
                };
                stored.save(&Layout::of(config))?;
                return Ok(Joined::Now);
            }
            Ok((Response::OtherRegion(region), _)) => {
                let own = &config.region.name;
                let message =
                    format!("`region.name` is {own} here and {region} at {address}; both nodes need the same");
                return Err(JoinError::Conflict(message));
            }
            Ok((Response::Occupied, _)) => JoinError::Conflict("the region already has a running standby".to_owned()),
            Ok((Response::Unavailable(cause), _)) => JoinError::Unavailable { address: address.clone(), cause },
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                return Err(JoinError::Denied(match purpose {
                    Purpose::Invited => format!("{address} refuses the token: it was used or replaced, or has expired"),
                    _ => format!("{address} has another `standby.secret_file`, or none"),
                }));
            }
            Err(error) => JoinError::Unavailable { address: address.clone(), cause: error.to_string() },
        };
        if began.elapsed() + RETRY_INTERVAL > wait {
            return Err(failure);
        }
        std::thread::sleep(RETRY_INTERVAL);
    }
}

/// Handles a join on the active node. A silent standby is replaced.
pub(crate) fn serve(standby: &Standby, link: &mut Link, purpose: Purpose, proved: &Secret) -> io::Result<()> {
    let (driver, (request, _)): (_, (Request, _)) = (&standby.0.driver, link.receive()?);
    let region = driver.local.config.region.name.to_string();
    let response = driver.drive(|core, now| {
        if request.region != region {
            return Response::OtherRegion(region);
        }
        if standby.0.region.get().is_none() || !core.pair.state().is_active() {
            return Response::Unavailable("that node is not active".to_owned());
        }
        if purpose == Purpose::Invited && core.stored.valid_invitation().as_ref() != Some(proved) {
            return Response::Unavailable("the token was just used".to_owned());
        }
        let timeout_ms = Timing::default().alone_after_ms;
        let silent_ms = core.pair.status(now).peer_silent_ms.unwrap_or(now.0);
        if core.pair.state().peer().is_some() && silent_ms < timeout_ms {
            return Response::Occupied;
        }
        let added = core.pair.command(now, Command::Remove);
        if let Err(error) = added.and_then(|()| core.pair.command(now, Command::Add(request.id))) {
            return Response::Unavailable(error.to_string());
        }
        let secret = Secret::random();
        (core.stored.secret, core.stored.invitation) = (Some(secret.clone()), None);
        (core.stored.peer, core.stored.host) = (Some(request.node.clone()), Some(host_of(&request.dialled).to_owned()));
        Response::Admitted { secret, heartbeat: core.pair.heartbeat(), node: driver.info(core) }
    });
    if matches!(response, Response::Admitted { .. }) {
        tracing::info!(address = request.node.address, "a standby has joined");
        standby.audit("standby_joined", &request.node.address);
        standby.replicate()?;
    }
    link.reply(&response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_accepted_only_whole() {
        let secret = Secret::random();
        let whole = token("[::1]:7483", &secret);
        let parsed = Admission::invited(&format!(" {whole}\n")).unwrap();
        assert!(parsed.address == "[::1]:7483" && parsed.secret == secret);
        assert!((0..whole.len()).all(|length| Admission::invited(&whole[..length]).is_err()));
    }
}
