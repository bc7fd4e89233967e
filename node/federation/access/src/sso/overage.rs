//! Entra ID's *groups overage*: the ID token of a user with over 200 groups lists none of them.
//!
//! The node then asks Microsoft Graph which of the mapped groups the user is in. If that fails, so does the login,
//! because it would otherwise remove the user from all groups.

use super::{Claims, Inner, Sso, claim};
use node_api::problem::{ApiError, Code};
use serde::Deserialize;
use serde_json::json;

const CHECK_PATH: &str = "/v1.0/me/checkMemberGroups";
/// Graph's limit for one request.
const GROUPS_MAX: usize = 20;

#[derive(Deserialize)]
struct Memberships {
    value: Vec<String>,
}

/// Whether the provider states that it has left out the claim `name`.
fn is_left_out(claims: &Claims, name: &str) -> bool {
    let has_groups = name == "groups" && claim(claims, "hasgroups").as_bool() == Some(true);
    claim(claims, name).is_null() && (has_groups || !claim(claims, "_claim_names")[name].is_null())
}

fn is_object_id(name: &str) -> bool {
    name.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && name.chars().all(|c| c == '-' || c.is_ascii_hexdigit())
}

fn groups_unknown(cause: &str) -> ApiError {
    let detail = format!("the identity provider left this user's groups out of the ID token, and {cause}");
    ApiError::new(Code::Unavailable, detail).hint(
        "Entra ID does that above 200 groups. Ask an administrator to add `User.Read` to `oidc.scopes` and map groups \
         by object id, or to let the token list only the groups assigned to the application.",
    )
}

impl Sso {
    /// Adds the user's mapped groups to claims that announce an overage.
    pub(super) async fn with_overage(
        &self,
        mut claims: Claims,
        access_token: Option<&str>,
    ) -> Result<Claims, ApiError> {
        let Inner { config, provider, .. } = &*self.0;
        if config.groups.is_empty() || !is_left_out(&claims, &config.groups_claim) {
            return Ok(claims);
        }

        let mapped: Vec<&String> = config.groups.keys().collect();
        if let Some(name) = mapped.iter().find(|name| !is_object_id(name)) {
            return Err(groups_unknown(&format!("{name:?} in `oidc.groups` is not an object id")));
        }

        let mut groups = Vec::new();
        for batch in mapped.chunks(GROUPS_MAX) {
            let request = json!({ "groupIds": batch });
            let found: Memberships = (provider.ask_graph(CHECK_PATH, access_token.unwrap_or_default(), &request).await)
                .map_err(|error| groups_unknown(&error.detail))?;
            groups.extend(found.value);
        }

        claims.insert(config.groups_claim.clone(), groups.into());
        Ok(claims)
    }
}
