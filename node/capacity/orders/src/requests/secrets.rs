//! A task's command, which only the assignee reads, and a machine's access details, which only the requester reads.

use crate::OrderKey;
use crate::order::Input;
use crate::secrets::{decrypt, encrypt};
use crate::service::{Orders, now};
use crate::text::{self, require};
use adapter_contract::resources::ResourceTag;
use node_api::orders::{MachineAccess, OrderAction, OrderCommand, OrderView};
use node_api::problem::{ApiError, Code};
use node_http::caller::Caller;

fn is_private_key(text: &str) -> bool {
    text.lines().map(str::trim).any(|line| {
        line.starts_with("PuTTY-User-Key-File-") || (line.starts_with("----") && line.contains("PRIVATE KEY"))
    })
}

/// Normalises access details. The host and the user are safe to paste into a command line.
fn checked(access: MachineAccess) -> Result<MachineAccess, ApiError> {
    let MachineAccess { host, port, user, password, private_key, notes } = access;
    let (host, user) = (host.trim().to_owned(), user.trim().to_owned());
    let is_word = |text: &str, others: &str| {
        let is_allowed = |c: char| c.is_alphanumeric() || others.contains(c);
        (1..=253).contains(&text.len()) && !text.starts_with('-') && text.chars().all(is_allowed)
    };
    require(host.is_ascii() && is_word(&host, ".-_:"), "host", "a host name or an address")?;
    let has_no_port = !host.contains(':') || host.parse::<std::net::Ipv6Addr>().is_ok();
    require(has_no_port, "host", "a host name or an address without a port: give that as `port`")?;
    require(is_word(&user, ".-_@\\"), "user", "an account name of letters, digits and . - _ @ \\")?;
    require(port != Some(0), "port", "1 to 65535")?;
    let [password, private_key, notes] =
        [password, private_key, notes].map(|text| text.filter(|text| !text.is_empty()));
    let is_password = |text: &String| text.len() <= 1_024 && !text.contains(char::is_control);
    require(password.as_ref().is_none_or(is_password), "password", "one line of at most 1024 bytes")?;
    // OpenSSH refuses a key with CRLF, or without its last line break.
    let private_key =
        private_key.map(|key| text::lines("private_key", &key, 16_384)).transpose()?.map(|key| key + "\n");
    let is_valid = private_key.as_deref().is_none_or(is_private_key);
    require(is_valid, "private_key", "a private key in OpenSSH, PEM or PuTTY format, not a public key (.pub)")?;
    let notes = notes.map(|notes| text::lines("notes", &notes, 2_000)).transpose()?;
    let is_usable = password.is_some() || private_key.is_some() || notes.is_some();
    require(is_usable, "password", "a password, a private key, or notes on how to log in")?;
    Ok(MachineAccess { host, port, user, password, private_key, notes })
}

impl Orders {
    fn secret(&self, caller: &Caller, id: &str, action: OrderAction) -> Result<String, ApiError> {
        let order = self.find(caller, id)?;
        order.permits(self.actor(caller, &order), action)?;
        let missing = || ApiError::new(Code::Unavailable, format!("order {id} has no command yet"));
        decrypt(&self.parts.vault, &order.view.id, order.secret.as_ref().ok_or_else(missing)?)
    }

    pub(crate) fn command(&self, caller: &Caller, id: &str) -> Result<OrderCommand, ApiError> {
        Ok(OrderCommand { command: self.secret(caller, id, OrderAction::ReadCommand)? })
    }

    pub(crate) fn access(&self, caller: &Caller, id: &str) -> Result<MachineAccess, ApiError> {
        let damaged = |_| ApiError::new(Code::Internal, format!("the access details of order {id} are damaged"));
        serde_json::from_str(&self.secret(caller, id, OrderAction::ReadAccess)?).map_err(damaged)
    }

    /// The user and the SSH port with which a machine was handed over.
    pub fn login_of(&self, machine: ResourceTag) -> Option<(String, Option<u16>)> {
        let order = self.get(&OrderKey::Machine(machine))?;
        let secret = decrypt(&self.parts.vault, &order.view.id, order.secret.as_ref()?).ok()?;
        let access: MachineAccess = serde_json::from_str(&secret).ok()?;
        Some((access.user, access.port))
    }

    pub(crate) async fn deliver(
        &self,
        caller: &Caller,
        id: &str,
        access: MachineAccess,
    ) -> Result<OrderView, ApiError> {
        let (draft, mut order) = self.edit(caller, id).await?;
        let actor = self.actor(caller, &order);
        order.permits(actor, OrderAction::Deliver)?;
        let access = checked(access)?;
        let secret = encrypt(&self.parts.vault, &order.view.id, &serde_json::json!(access).to_string())?;
        order.apply(actor, Input::Deliver { address: access.host, secret }, now())?;
        self.save(caller, draft, order).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_saved_on_windows_is_normalised_and_a_host_cannot_be_an_option() {
        let private_key = Some("\u{feff}-----BEGIN PRIVATE KEY\r\nabc\r\n-----END".to_owned());
        let access =
            MachineAccess { host: " fd00::7 ".to_owned(), user: "root".to_owned(), private_key, ..Default::default() };
        let Ok(clean) = checked(access.clone()) else { panic!("valid details are refused") };
        assert_eq!(
            (clean.host.as_str(), clean.private_key.as_deref()),
            ("fd00::7", Some("-----BEGIN PRIVATE KEY\nabc\n-----END\n"))
        );
        for host in ["", "-oProxyCommand", "a;b", "a b", "gpu7:22", "192.0.2.7:22"] {
            assert!(checked(MachineAccess { host: host.to_owned(), ..access.clone() }).is_err(), "{host}");
        }
        for key in ["ssh-ed25519 AAAAC3Nza ann@example.com", "-----BEGIN PUBLIC KEY-----\nabc"] {
            assert!(checked(MachineAccess { private_key: Some(key.to_owned()), ..access.clone() }).is_err(), "{key}");
        }
        assert!(checked(MachineAccess { private_key: None, ..access }).is_err());
    }
}
