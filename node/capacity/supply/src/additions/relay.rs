//! Completes the settings of a Slurm adapter's relay, through which jobs reach the runner gateway from the login node.

use node_config::PluginSection;
use serde_json::{Map, Value, json};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

type Config = Map<String, Value>;

/// The start of the plugin's health note while it uploads and starts the relay.
pub(super) const STARTING_NOTE: &str = "the relay on the login node is starting";

fn commands_of(config: &mut Config) -> Option<&mut Config> {
    config.get_mut("commands")?.as_object_mut()
}

fn relay_of(config: &Config) -> Option<&Value> {
    config.get("commands")?.get("relay")
}

/// Keeps the relay of `before` unless `config` has one or a null, and points it at the gateway that listens on `listen`.
pub(super) fn complete(config: &mut Config, before: Option<&Config>, listen: &str) {
    let Some(commands) = commands_of(config) else { return };
    let relay = commands.remove("relay").or_else(|| {
        let mut kept = relay_of(before?)?.clone();
        // The gateway may have moved.
        kept.as_object_mut()?.remove("gateway");
        Some(kept)
    });
    let Some(mut relay) = relay.filter(|relay| !relay.is_null()) else { return };

    if let (Some(keys), Ok(mut gateway)) = (relay.as_object_mut(), listen.parse::<SocketAddr>()) {
        if gateway.ip().is_unspecified() {
            gateway.set_ip(if gateway.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() });
        }
        keys.entry("gateway").or_insert(json!(gateway.to_string()));
    }
    commands.insert("relay".to_owned(), relay);
}

/// Discovery runs no job, and there may be no gateway yet.
pub(super) fn remove(plugin: &mut PluginSection) {
    if let Some(commands) = commands_of(&mut plugin.config) {
        commands.remove("relay");
    }
}

fn address_of(config: &Config) -> Option<(&str, u16)> {
    let (host, port) = relay_of(config)?.get("address")?.as_str()?.rsplit_once(':')?;
    Some((host, port.parse().ok()?))
}

/// Moves the relay of a trial to the next port, if the registered adapter's relay listens on the same one.
pub(super) fn avoid_port_of(registered: &Config, trial: &mut Config) {
    let taken = address_of(registered).map(|(_, port)| port);
    let Some((host, port)) = address_of(trial).filter(|(_, port)| Some(*port) == taken) else { return };

    let address = format!("{host}:{}", port.checked_add(1).unwrap_or_else(|| port - 1));
    if let Some(commands) = commands_of(trial) {
        commands["relay"]["address"] = json!(address);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(commands: Value) -> Config {
        Map::from_iter([("commands".to_owned(), commands)])
    }

    #[test]
    fn a_relay_is_kept_until_it_is_replaced_or_removed() {
        let before = config(json!({ "relay": { "address": "a:1", "gateway": "127.0.0.1:1" } }));

        for (given, listen, expected) in [
            (json!({}), "0.0.0.0:2", json!({ "relay": { "address": "a:1", "gateway": "127.0.0.1:2" } })),
            (
                json!({ "relay": { "address": "b:1" } }),
                "[::]:2",
                json!({ "relay": { "address": "b:1", "gateway": "[::1]:2" } }),
            ),
            (json!({}), "10.0.0.1:2", json!({ "relay": { "address": "a:1", "gateway": "10.0.0.1:2" } })),
            (json!({ "relay": null }), "0.0.0.0:2", json!({})),
        ] {
            let mut given = config(given);
            complete(&mut given, Some(&before), listen);
            assert_eq!(given, config(expected));
        }
    }

    #[test]
    fn a_trial_does_not_take_the_port_of_the_registered_relay() {
        let at = |address: &str| config(json!({ "relay": { "address": address } }));

        for (wanted, expected) in [("a:4000", "a:4001"), ("a:5000", "a:5000")] {
            let mut trial = at(wanted);
            avoid_port_of(&at("a:4000"), &mut trial);
            assert_eq!(trial, at(expected));
        }
    }
}
