//! Finds the commits that the branches and tags of an environment's Git dependencies stand for.
//!
//! They are part of the build's key, and the build installs exactly them. Git runs here, with the user's own logins.

use serde::Serialize;
use std::collections::BTreeSet;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const DEFAULT_BRANCH: &str = "HEAD";

/// A repository, and a branch or tag of it.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct GitReference {
    url: String,
    name: String,
}

#[derive(Serialize)]
pub(super) struct ResolvedReference {
    #[serde(flatten)]
    reference: GitReference,
    commit: String,
}

/// The references in a list of requirements or in a project's metadata, apart from commits.
pub(super) fn references_in(text: &str) -> BTreeSet<GitReference> {
    let lines = text.lines().map(|line| line.split(" #").next().unwrap_or_default().trim());
    let lines: Vec<&str> = lines.filter(|line| !line.starts_with('#')).collect();

    let words = lines.iter().flat_map(|line| line.split([' ', '\t', '"', '\'', ';', ',']));
    let mut found: BTreeSet<GitReference> = words.filter_map(in_requirement).collect();
    if let Ok(table) = text.parse::<toml::Table>() {
        table.get("tool").into_iter().for_each(|tool| add_sources(tool, &mut found));
    }

    let is_commit = |name: &str| name.len() >= 7 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
    found.retain(|reference| !is_commit(&reference.name));
    found
}

/// Parses pip's `git+URL@NAME#OPTIONS`.
fn in_requirement(word: &str) -> Option<GitReference> {
    let address = word.split_once("git+")?.1.split('#').next()?;
    let (scheme, rest) = address.split_once("://")?;
    let (host, path) = rest.split_once('/')?;
    let (path, name) = path.rsplit_once('@').unwrap_or((path, DEFAULT_BRANCH));

    Some(GitReference { url: format!("{scheme}://{host}/{path}"), name: name.to_owned() })
}

/// Finds uv's and Poetry's `{ git = URL, branch = NAME }`.
fn add_sources(value: &toml::Value, found: &mut BTreeSet<GitReference>) {
    let text = |key: &str| value.get(key).and_then(toml::Value::as_str);
    if let Some(url) = text("git").filter(|url| url.contains(':')) {
        let name = ["branch", "tag", "rev"].into_iter().find_map(text).unwrap_or(DEFAULT_BRANCH);
        found.insert(GitReference { url: url.trim_start_matches("git+").to_owned(), name: name.to_owned() });
    }

    let of_table = value.as_table().into_iter().flat_map(toml::Table::values);
    for inner in of_table.chain(value.as_array().into_iter().flatten()) {
        add_sources(inner, found);
    }
}

/// Asks the repositories concurrently, and leaves out what they do not have. The installer may not need it, as in an
/// extra that is not selected; if it does, the build fails.
pub(super) fn resolve(references: BTreeSet<GitReference>) -> Vec<ResolvedReference> {
    let resolve_one = |reference: GitReference| {
        let commit = reference.commit()?;
        let url = without_login(&reference.url);
        Some(ResolvedReference { reference: GitReference { url, ..reference }, commit })
    };

    std::thread::scope(|scope| {
        let threads: Vec<_> = references.into_iter().map(|one| scope.spawn(move || resolve_one(one))).collect();
        threads.into_iter().filter_map(|thread| thread.join().expect("the thread does not panic")).collect()
    })
}

/// SSH needs its user's name.
fn without_login(url: &str) -> String {
    let Some((scheme, rest)) = url.split_once("://").filter(|(scheme, _)| *scheme != "ssh") else {
        return url.to_owned();
    };
    let (host, path) = rest.split_once('/').unwrap_or((rest, ""));

    format!("{scheme}://{}/{path}", host.rsplit('@').next().unwrap_or(host))
}

impl GitReference {
    /// The URL with the values of its `${NAME}`. If this machine lacks one, Git's own logins apply.
    fn address(&self) -> String {
        let mut pieces = self.url.split("${");
        let mut address = pieces.next().unwrap_or_default().to_owned();

        for piece in pieces {
            let value = piece.split_once('}').and_then(|(name, rest)| Some(std::env::var(name).ok()? + rest));
            let Some(value) = value else { return without_login(&self.url) };
            address += &value;
        }
        address
    }

    fn commit(&self) -> Option<String> {
        let listing = self.list()?;
        let name = &self.name;

        // An annotated tag is listed twice, the second time with its commit.
        let wanted = [format!("refs/heads/{name}"), format!("refs/tags/{name}^{{}}"), format!("refs/tags/{name}")];
        let found = wanted
            .iter()
            .chain([name])
            .find_map(|wanted| listing.lines().find_map(|line| line.strip_suffix(wanted.as_str())?.strip_suffix('\t')));
        found.map(str::to_owned)
    }

    /// Git's messages are dropped, because they may quote a login.
    fn list(&self) -> Option<String> {
        let mut git = Command::new("git");
        git.args(["ls-remote", "--"]).arg(self.address()).arg(&self.name).arg(format!("{}^{{}}", self.name));
        git.env("GIT_TERMINAL_PROMPT", "0").env("GIT_ALLOW_PROTOCOL", "https:http:ssh:git:file");
        let mut child = git.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().ok()?;

        let deadline = Instant::now() + TIMEOUT;
        while child.try_wait().ok()?.is_none() && Instant::now() < deadline {
            std::thread::sleep(POLL_INTERVAL);
        }

        // This does nothing if it has ended.
        let _ = child.kill();
        let output = child.wait_with_output().ok().filter(|output| output.status.success())?;
        Some(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(text: &str) -> Vec<String> {
        references_in(text).iter().map(|it| format!("{} {}", without_login(&it.url), it.name)).collect()
    }

    #[test]
    fn branches_are_found_in_each_tools_syntax() {
        let list = "a @ git+https://u:p@h/a.git@fix/x#subdirectory=s ; python_version > '3'\n-e git+ssh://git@h/b#egg=b\n\
                    # git+https://h/old\ngit+https://h/c@0123abcdef";
        assert_eq!(found(list), ["https://h/a.git fix/x", "ssh://git@h/b HEAD"]);

        let project = "[project]\ndependencies = ['a @ git+https://h/a@dev']\n\
                       [tool.uv.sources]\nb = [{ git = 'https://h/b', branch = 'main' }]\n\
                       [tool.poetry.dependencies.c]\ngit = 'git@h:c.git'";
        assert_eq!(found(project), ["git@h:c.git HEAD", "https://h/a dev", "https://h/b main"]);
    }

    #[cfg(unix)]
    #[test]
    fn a_branch_stands_for_its_current_commit() {
        let folder = tempfile::tempdir().unwrap();
        let git = |arguments: &[&str]| {
            let author = ["-c", "user.name=a", "-c", "user.email=a@example.org", "-c", "commit.gpgsign=false"];
            let output = Command::new("git").args(author).args(arguments).current_dir(&folder).output().unwrap();
            String::from_utf8(output.stdout).unwrap().trim().to_owned()
        };
        let commits = |name: &str| {
            let resolved = resolve(references_in(&format!("git+file://{}@{name}", folder.path().display())));
            Vec::from_iter(resolved.into_iter().map(|one| one.commit))
        };

        git(&["init", "-b", "main"]);
        for message in ["first", "second"] {
            git(&["commit", "--allow-empty", "-m", message]);
            assert_eq!(commits("main"), [git(&["rev-parse", "HEAD"])]);
        }

        assert!(commits("gone").is_empty());
    }
}
