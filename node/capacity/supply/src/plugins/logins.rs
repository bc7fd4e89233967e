//! The SSH logins that plugins report as lost, read from their health notes.
//!
//! The notes count also if the plugin is ready, because the login of one origin's user stops only that origin's jobs.

use super::manager::Plugins;

const LOST_PREFIX: &str = "the SSH login to ";
const LOST_INFIX: &str = " is lost";
/// The start of the note that follows, with the command.
const ADVICE_PREFIX: &str = "to log in again";

/// A login without a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostLogin {
    pub adapter: String,
    /// `[USER@]HOST`.
    pub login: String,
    /// The plugin's note, with the cause.
    pub summary: String,
    /// How to log in again.
    pub next_step: String,
}

fn lost_in(adapter: &str, notes: &[String]) -> Vec<LostLogin> {
    let lost_at = |(index, note): (usize, &String)| {
        let (login, _) = note.strip_prefix(LOST_PREFIX)?.split_once(LOST_INFIX)?;
        let advice = notes.get(index + 1).and_then(|next| next.strip_prefix(ADVICE_PREFIX));
        Some(LostLogin {
            adapter: adapter.to_owned(),
            login: format!("{login:.200}"),
            summary: format!("adapter {adapter}: {note:.300}"),
            next_step: match advice {
                Some(advice) => format!("To log in again{advice:.2000}"),
                None => format!("Run `causeway adapter show {adapter}`."),
            },
        })
    };
    notes.iter().enumerate().filter_map(lost_at).collect()
}

impl Plugins {
    /// The lost logins of all plugins, as of their last heartbeats.
    pub fn lost_logins(&self) -> Vec<LostLogin> {
        let mut lost = Vec::new();
        for plugin in self.host().list() {
            lost.extend(plugin.instances.iter().flat_map(|instance| lost_in(&plugin.name, &instance.notes)));
        }
        lost
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_lost_login_has_the_command_that_follows_it() {
        let notes = [
            "the SSH login to north@login is lost: Permission denied (password).",
            "to log in again, run as the user root on the node's machine: ssh -l north login true",
            "plain HTTP is allowed",
            "the SSH login to south@login is lost: Connection refused",
        ];

        let lost = lost_in("hpc", &notes.map(str::to_owned));
        let steps: Vec<_> = lost.iter().map(|lost| (lost.login.as_str(), lost.next_step.as_str())).collect();
        assert_eq!(
            steps,
            [
                ("north@login", "To log in again, run as the user root on the node's machine: ssh -l north login true"),
                ("south@login", "Run `causeway adapter show hpc`."),
            ]
        );
    }
}
