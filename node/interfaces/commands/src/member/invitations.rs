//! `member invitations` and `member revoke`.

use crate::client::{Extra, encode};
use crate::exit::CliError;
use crate::output::{Column, Kind, column};
use crate::{Client, Context, ListArgs, read_text};
use node_api::members::{IssuedInvitation, RevokeRequest};

/// More than the longest token, in bytes.
const TOKEN_BYTES_MAX: u64 = 32 << 10;

const COLUMNS: &[Column] = &[
    column("INVITATION", "id", Kind::Text),
    column("STATE", "state", Kind::Text),
    column("FOR", "region", Kind::Text),
    column("ENTERPRISES", "enterprises", Kind::Text),
    column("EXPIRES", "expires_at", Kind::Text),
];

pub(super) async fn list(context: &Context, client: &Client, list: &ListArgs) -> Result<(), CliError> {
    let page = client.list("/v1/members/invitations", list.query(), list.all).await?;
    context.output.list(&page, COLUMNS, "id")
}

pub(super) async fn revoke(context: &Context, client: &Client, invitation: &str) -> Result<(), CliError> {
    let text = if invitation == "-" { read_text("-", TOKEN_BYTES_MAX)? } else { invitation.to_owned() };
    let text = text.trim();
    let revoked = if text.len() == 32 && text.bytes().all(|octet| octet.is_ascii_hexdigit()) {
        let path = format!("/v1/members/invitations/{}", encode(&text.to_lowercase()));
        client.call_as::<IssuedInvitation>(reqwest::Method::DELETE, &path, Extra::default()).await?
    } else if text.starts_with("causeway-join-") {
        // A token goes into the body, because paths are written to the audit log.
        client.post_as("/v1/members/invitations:revoke", &RevokeRequest { token: text.to_owned() }).await?
    } else {
        return Err(CliError::Usage {
            message: "expected an invitation's id (32 hexadecimal digits) or its token".to_owned(),
            hint: Some("`causeway member invitations` lists the ids".to_owned()),
        });
    };
    context.output.one(&revoked.json, COLUMNS, "id")
}
