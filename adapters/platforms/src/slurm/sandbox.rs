//! Describes a job's surroundings to its runner, which creates the sandbox of a guest.

use super::classes::Cluster;
use super::site::{JobOptions, Site};
use adapter_contract::contract::RunRequest;
use adapter_contract::isolation::SiteSandbox;
use adapter_contract::job::ORIGIN_VARIABLE;
use std::path::PathBuf;

pub(super) fn describe(site: &Site, cluster: &Cluster, request: &RunRequest, options: &JobOptions) -> SiteSandbox {
    let mut readable = site.readable.clone();
    readable.extend(site.fabric.of_pool(&request.pool).files.iter().cloned());

    let mut servers = cluster.servers.values().filter(|it| it.pool == request.pool && it.class == request.class);
    let is_alone = options.exclusive == Some(true) || servers.all(|it| request.need.takes_whole(&it.total));

    SiteSandbox {
        readable,
        hidden: site.volumes_dir.iter().map(PathBuf::from).collect(),
        is_in_image: request.image.is_some(),
        has_own_user: request.env.get(ORIGIN_VARIABLE).is_some_and(|origin| has_own_user(site, origin)),
        keeps_host_network: is_alone || site.network.is_some(),
    }
}

/// A user that another origin or a whole pool has too separates nobody.
fn has_own_user(site: &Site, origin: &str) -> bool {
    let Some(user) = site.origins.get(origin).and_then(|options| options.user.as_ref()) else { return false };
    site.origins.values().chain(site.pools.values()).filter(|options| options.user.as_ref() == Some(user)).count() == 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_user_is_an_origins_own_only_if_nobody_else_has_it() {
        let origins = json!({ "north": { "user": "a" }, "south": { "user": "b" }, "east": { "user": "b" } });
        let (_, site) = Site::read(json!({ "url": "unix:/s", "credential": "token", "origins": origins })).unwrap();

        assert_eq!(["north", "south", "west"].map(|origin| has_own_user(&site, origin)), [true, false, false]);
    }
}
