//! Combines flags, the environment and the saved contexts into a node and a credential. docs/start/sign-in.md has the rules.
//!
//! Two of them protect the user. A saved token goes only to its saved address. And once there is a context for a region,
//! the key file of that region's local node is used only on request.

use super::store::{Contexts, Saved};
use crate::exit::{CliError, Exit};
use crate::find::{Target, Wanted, key_for, locate, same_url, trusted_file};
use node_api::node_file::NodeFile;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// Where the contexts are saved, and the one that `--context` names.
#[derive(Debug, Clone, Default)]
pub(crate) struct Selector {
    pub file: Option<PathBuf>,
    pub name: Option<String>,
}

/// A node, still without a credential, and the context that applies to it.
pub(super) struct Selection {
    pub target: Target,
    pub context: Option<(String, Saved)>,
}

impl Selector {
    pub(super) fn file(&self) -> Result<&Path, CliError> {
        self.file
            .as_deref()
            .ok_or_else(|| CliError::usage("there is no folder for contexts: set HOME or XDG_CONFIG_HOME"))
    }

    pub(super) fn read(&self) -> Result<Contexts, CliError> {
        self.file.as_deref().map_or_else(|| Ok(Contexts::default()), Contexts::read)
    }

    /// The node and credential of a command, and the default project of the context that supplies the credential.
    pub fn resolve(&self, wanted: &Wanted, running: Vec<NodeFile>) -> Result<(Target, Option<String>), CliError> {
        if wanted.api_key_file.is_none() && wanted.token.is_none() {
            return self.with_saved_key(wanted, &self.read()?, running);
        }
        // A key from elsewhere must not go to the current context's node, which it may not be meant for.
        let may_name = self.name.is_some() || wanted.region.is_some();
        let contexts = if may_name { Contexts { current: None, ..self.read()? } } else { Contexts::default() };
        let target = self.select(wanted, &contexts, running)?.target;
        Ok((Target { key: key_for(wanted, None)?, ..target }, None))
    }

    fn with_saved_key(
        &self,
        wanted: &Wanted,
        contexts: &Contexts,
        running: Vec<NodeFile>,
    ) -> Result<(Target, Option<String>), CliError> {
        let Selection { target, context } = self.select(wanted, contexts, running)?;
        if let Some((name, saved)) = context {
            let token = saved.token.ok_or_else(|| CliError::Failed {
                message: format!(
                    "context {name} is logged out: run `causeway login`, or forget it with `causeway context remove {name}`"
                ),
                exit: Exit::Denied,
            })?;
            return Ok((Target { key: Some(Zeroizing::new(token)), ..target }, saved.project));
        }
        let is_for_node = |saved: &Saved| {
            is_at(saved, &target.url) || target.node.as_ref().is_some_and(|node| node.region == saved.region)
        };
        let others = contexts.contexts.iter().filter(|(_, saved)| is_for_node(saved));
        let others: Vec<_> = others.map(|(name, saved)| format!("{name} at {}", saved.address)).collect();
        if !others.is_empty() {
            return Err(CliError::Usage {
                message: format!("cannot choose a login for the node at {}; saved: {}", target.url, others.join(", ")),
                hint: Some(format!(
                    "choose one with --context NAME, run `causeway login --addr {}`, or pass the node's key with \
                     --api-key-file FILE",
                    target.url
                )),
            });
        }
        if target.node.is_none() && wanted.addr.is_none() {
            return Err(CliError::NoNode(format!("you are not logged in to this machine's node at {}", target.url)));
        }
        Ok((Target { key: key_for(wanted, target.node.as_ref())?, ..target }, None))
    }

    /// Selects the node. There is no context if none was saved for its address, or if several were and none is preferred.
    pub(super) fn select(
        &self,
        wanted: &Wanted,
        contexts: &Contexts,
        running: Vec<NodeFile>,
    ) -> Result<Selection, CliError> {
        // A local node's region comes before a context of the same name.
        let by_variable = (wanted.region.as_ref())
            .filter(|name| contexts.contexts.contains_key(*name) && running.iter().all(|node| node.region != **name));
        let named = (self.name.as_ref())
            .or(by_variable.filter(|_| wanted.addr.is_none()))
            .or(contexts.current.as_ref().filter(|_| wanted.is_any()));
        if let Some(name) = named {
            let saved = contexts.get(name)?;
            let node = running.into_iter().find(|node| is_at(saved, &node.url));
            return Ok(through(name, saved, wanted, node));
        }
        let may_use_service = wanted.is_any() && running.is_empty();
        let target = match may_use_service.then(crate::installed::service_url).flatten() {
            Some(url) => Target { url, key: None, ca_file: wanted.ca_file.clone(), node: None },
            None => locate(wanted, running)?,
        };
        // HOST:PORT leaves the scheme to the context.
        let given = wanted.addr.as_deref().unwrap_or(&target.url);
        let mut matching: Vec<_> = contexts.contexts.iter().filter(|(_, saved)| is_at(saved, given)).collect();
        let is_matching = |name: &&String| matching.iter().any(|(other, _)| other == name);
        if let Some(preferred) = by_variable.into_iter().chain(&contexts.current).find(is_matching) {
            matching.retain(|(name, _)| *name == preferred);
        }
        Ok(match matching[..] {
            [(name, saved)] => through(name, saved, wanted, target.node),
            _ => Selection { target, context: None },
        })
    }
}

fn through(name: &str, saved: &Saved, wanted: &Wanted, node: Option<NodeFile>) -> Selection {
    let in_folder = || NodeFile::read(&saved.data_dir.as_ref()?.join("node.json")).ok();
    let node = node.or_else(|| in_folder().filter(|node| node.is_alive() && is_at(saved, &node.url)));
    let given = wanted.ca_file.as_deref().or(saved.ca_file.as_deref());
    let ca_file = trusted_file(wanted, given, &saved.address, node.as_ref());
    let target = Target { url: saved.address.clone(), key: None, ca_file, node };
    Selection { target, context: Some((name.to_owned(), saved.clone())) }
}

/// Whether a context was saved for a URL or `HOST:PORT`.
fn is_at(saved: &Saved, address: &str) -> bool {
    let scheme = |url: &str| url.split_once("://").map(|(scheme, _)| scheme.to_ascii_lowercase());
    same_url(&saved.address.to_ascii_lowercase(), &address.to_ascii_lowercase())
        && scheme(address).is_none_or(|given| Some(given) == scheme(&saved.address))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::find::tests::node;

    const LOCAL: &str = "http://127.0.0.1:1";
    const REMOTE: &str = "https://far.example:7480";

    /// Beijing's node runs at `LOCAL`. Each context's token is its name.
    struct Machine(tempfile::TempDir);

    impl Machine {
        fn with(current: Option<&str>, saved: &[(&str, &str, &str)]) -> Self {
            let machine = Self(tempfile::tempdir().unwrap());
            machine.change(|all| {
                all.current = current.map(str::to_owned);
                for &(name, region, address) in saved {
                    let (address, region, token) = (address.to_owned(), region.to_owned(), Some(name.to_owned()));
                    all.contexts.insert(name.to_owned(), Saved { address, region, token, ..Saved::default() });
                }
            });
            machine
        }

        fn change(&self, change: impl FnOnce(&mut Contexts)) {
            let infallible = |all: &mut Contexts| {
                change(all);
                Ok(())
            };
            Contexts::update(&self.0.path().join("contexts.toml"), infallible).unwrap();
        }

        /// The URL and credential for some options, written as `option=value`.
        fn resolve(&self, options: &str) -> Result<String, Exit> {
            let value = |name: &str| options.split(' ').find_map(|one| one.strip_prefix(name)).map(str::to_owned);
            let wanted =
                Wanted { addr: value("addr="), region: value("region="), token: value("token="), ..Wanted::default() };
            let selector = Selector { file: Some(self.0.path().join("contexts.toml")), name: value("context=") };
            let running = vec![node("beijing", 1, self.0.path())];
            let (target, _) = selector.resolve(&wanted, running).map_err(|error| error.exit())?;
            let key = target.key.as_ref().map_or("nothing", |key| key.as_str());
            Ok(format!("{} at {}", if key.starts_with("cwk_") { "api.key" } else { key }, target.url))
        }
    }

    #[test]
    fn options_come_before_the_current_context_and_that_before_the_key_file() {
        assert_eq!(Machine::with(None, &[]).resolve(""), Ok(format!("api.key at {LOCAL}")));
        let machine = Machine::with(Some("far"), &[("far", "dalian", REMOTE), ("beijing", "jinhua", "https://b:1")]);
        for (options, expected) in [
            ("", format!("far at {REMOTE}")),
            ("region=far", format!("far at {REMOTE}")),
            ("region=beijing", format!("api.key at {LOCAL}")),
            ("context=beijing", "beijing at https://b:1".to_owned()),
            ("token=mine", format!("mine at {LOCAL}")),
            ("token=mine context=far", format!("mine at {REMOTE}")),
        ] {
            assert_eq!(machine.resolve(options), Ok(expected), "{options}");
        }
        assert_eq!(machine.resolve("context=typo"), Err(Exit::NotFound));
    }

    #[test]
    fn a_context_finds_a_local_node_that_is_not_discovered() {
        let machine = Machine::with(Some("alice"), &[("alice", "beijing", LOCAL)]);
        let folder = machine.0.path();
        machine.change(|all| all.contexts.values_mut().for_each(|saved| saved.data_dir = Some(folder.to_owned())));
        let selector = Selector { file: Some(folder.join("contexts.toml")), name: None };
        for (port, is_found) in [(1, true), (2, false)] {
            std::fs::write(folder.join("node.json"), serde_json::to_vec(&node("beijing", port, folder)).unwrap())
                .unwrap();
            let (target, _) = selector.resolve(&Wanted::default(), Vec::new()).unwrap();
            assert_eq!((target.url.as_str(), target.node.is_some()), (LOCAL, is_found));
        }
    }

    #[test]
    fn a_saved_token_goes_only_to_its_address() {
        let machine = Machine::with(Some("far"), &[("far", "dalian", REMOTE)]);
        for same in [REMOTE, "far.example:7480", "https://FAR.example:7480/"] {
            assert_eq!(machine.resolve(&format!("addr={same}")), Ok(format!("far at {REMOTE}")));
        }
        for other in ["http://far.example:7480", "https://far.example:7481", "https://far.example.org:7480"] {
            assert_eq!(machine.resolve(&format!("addr={other} region=far")), Ok(format!("nothing at {other}")));
        }
    }

    #[test]
    fn after_a_login_at_the_local_node_its_key_file_is_not_used() {
        let ways = ["", "region=beijing", "addr=localhost:1"];
        let machine = Machine::with(None, &[("alice", "beijing", LOCAL)]);
        assert!(ways.iter().all(|way| machine.resolve(way) == Ok(format!("alice at {LOCAL}"))));
        machine.change(|all| all.contexts.values_mut().for_each(|saved| saved.token = None));
        assert!(ways.iter().all(|way| machine.resolve(way) == Err(Exit::Denied)));

        let moved = Machine::with(None, &[("alice", "beijing", "http://127.0.0.1:2")]);
        assert!(ways.iter().all(|way| moved.resolve(way) == Err(Exit::Usage)));

        let several = Machine::with(None, &[("alice", "beijing", LOCAL), ("bob", "beijing", LOCAL)]);
        assert!(ways.iter().all(|way| several.resolve(way) == Err(Exit::Usage)));
        several.change(|all| all.current = Some("bob".to_owned()));
        assert!(ways.iter().all(|way| several.resolve(way) == Ok(format!("bob at {LOCAL}"))));
        assert_eq!(several.resolve("addr=localhost:1 region=alice"), Ok(format!("alice at {LOCAL}")));
    }
}
