//! The `notify` field of a task document.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Who gets a message about a task, and when. It stays at the task's origin.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Notification {
    /// Mail addresses, and names of secrets that hold the URL of a webhook.
    pub to: Vec<String>,
    /// The events. Default: `end` and `interrupt`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub when: Vec<NotifyEvent>,
}

/// An event of a task that can cause a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum NotifyEvent {
    /// Its first run started.
    Start,
    /// A run ended and the task is placed again, or contact with a run was lost or regained.
    Interrupt,
    /// It ended in any way.
    End,
    /// It failed.
    Fail,
}

impl Notification {
    /// Whether `event` causes a message.
    pub fn includes(&self, event: NotifyEvent) -> bool {
        let when = if self.when.is_empty() { &[NotifyEvent::End, NotifyEvent::Interrupt] } else { &self.when[..] };
        when.contains(&event) || (event == NotifyEvent::Fail && when.contains(&NotifyEvent::End))
    }

    /// The recipients that are mail addresses.
    pub fn addresses(&self) -> impl Iterator<Item = &String> {
        self.to.iter().filter(|to| to.contains('@'))
    }

    /// The recipients that are names of webhooks.
    pub fn webhooks(&self) -> impl Iterator<Item = &String> {
        self.to.iter().filter(|to| !to.contains('@'))
    }
}
