//! Writes invitation tokens for other regions.

use super::conflict;
use anyhow::Context as _;
use cpi::identifier::check_enterprise;
use cpi::ids::RegionName;
use node_api::members::{InvitationView, InviteRequest, IssuedInvitation, MemberView};
use node_cli::{CliError, Client, Output};
use node_membership::join::{Membership, Token};
use std::io::Write as _;

/// A region to invite: `NAME` or `NAME=ENTERPRISE`.
#[derive(Debug, Clone)]
pub(super) struct Invitee {
    region: RegionName,
    /// Without it, the node issues a code.
    enterprise: Option<String>,
}

impl std::str::FromStr for Invitee {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, code) = text.split_once('=').map_or((text, None), |(name, code)| (name, Some(code)));
        let region = name.parse::<RegionName>().map_err(|error| error.to_string())?;
        if let Some(code) = code {
            check_enterprise(code).map_err(|error| error.to_string())?;
        }
        Ok(Self { region, enterprise: code.map(str::to_owned) })
    }
}

/// Writes `NAME.token` for each region that is not a member yet. A token that is still valid is kept.
pub(super) async fn write(
    client: &Client,
    invitees: &[Invitee],
    membership: &Membership,
    output: &Output,
) -> Result<(), CliError> {
    let mut is_join_pending = false;
    for Invitee { region, enterprise } in invitees {
        let members = client.list_as::<MemberView>("/v1/members", Vec::new(), true).await?;
        let is_admitted = |member: &&MemberView| matches!(member.state.as_str(), "active" | "suspended");
        if members.items.iter().filter(is_admitted).any(|member| member.region == region.as_str()) {
            output.say(format!("{region} is already a member"));
            continue;
        }
        is_join_pending = true;
        let path = format!("{region}.token");
        let exists = std::fs::symlink_metadata(&path).is_ok();
        if exists {
            let old =
                super::read_token(&path).ok().and_then(|text| Token::parse(&text).ok()).map(|token| token.invitation);
            let old = old.filter(|old| {
                old.federation.id == membership.federation.id
                    && old.region.as_ref() == Some(region)
                    && enterprise.as_ref().is_none_or(|code| old.enterprises.contains(code))
            });
            let Some(old) = old else {
                return Err(conflict(format!("{path} exists and is not a valid invitation for {region}; remove it")));
            };
            let issued = client.list_as::<IssuedInvitation>("/v1/members/invitations", Vec::new(), true).await?;
            let is_open = |issued: &IssuedInvitation| {
                issued.state == "open"
                    && issued.region.as_deref() == Some(region.as_str())
                    && issued.expires_at == node_api::time::rfc3339(old.expires_at)
            };
            if issued.items.iter().any(is_open) {
                output.say(format!("keeping the invitation {path}"));
                continue;
            }
            output.say(format!("replacing {path}, which has expired or was revoked"));
        }
        let request = InviteRequest {
            region: Some(region.to_string()),
            enterprises: Vec::from_iter(enterprise.clone()),
            ttl_s: None,
        };
        let invitation = client.post_as::<InvitationView>("/v1/members/invitations", &request).await?;
        let write = || -> std::io::Result<()> {
            // A temporary file is readable only by its owner.
            let mut file = tempfile::NamedTempFile::new_in(".")?;
            writeln!(file, "{}", invitation.token)?;
            if exists { file.persist(&path) } else { file.persist_noclobber(&path) }?;
            Ok(())
        };
        write().with_context(|| format!("cannot write {path}"))?;
        output.say(format!(
            "wrote {path}, valid until {}. Copy it to {region} over a channel that you trust, and run there:\n  \
             causeway setup --join {path} --city CITY --start\n\
             If that waits for approval, other members run `causeway member approve {region}`, or vote on it in \
             `causeway proposal list`.",
            invitation.expires_at
        ));
        for code in &invitation.holders {
            let holders = code.regions.join(" or ");
            output.say(format!(
                "enterprise code {} is in use: {holders} must be among those who approve",
                code.enterprise
            ));
        }
    }

    if is_join_pending {
        node_commands::warn_if_unreachable(client, output).await;
    }
    Ok(())
}
