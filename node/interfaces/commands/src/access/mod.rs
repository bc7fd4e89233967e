//! `project`, `user`, `group`, `role` and `token`: the region's accounts and what they may do.

pub mod group;
pub mod invitation;
mod policy;
pub mod project;
pub mod role;
pub mod token;
pub mod user;

use crate::client::{Extra, encode};
use crate::exit::CliError;
use crate::output::Column;
use crate::{Client, Context, ListArgs};
use reqwest::Method;
use serde_json::Value;

/// A collection of the API, and how to print its items.
struct Collection {
    path: &'static str,
    columns: &'static [Column],
    /// The field that `-o name` prints.
    key: &'static str,
}

impl Collection {
    /// The path of one item.
    fn item(&self, name: &str) -> String {
        format!("{}/{}", self.path, encode(name))
    }

    async fn list(
        &self,
        context: &Context,
        client: &Client,
        paging: &ListArgs,
        filters: Vec<(&'static str, Option<String>)>,
    ) -> Result<(), CliError> {
        let page = client.list(self.path, [paging.query(), filters].concat(), paging.all).await?;
        context.output.list(&page, self.columns, self.key)
    }

    async fn show(&self, context: &Context, client: &Client, name: &str) -> Result<(), CliError> {
        self.print(context, &client.get(&self.item(name), Vec::new()).await?)
    }

    async fn create(&self, context: &Context, client: &Client, body: &impl serde::Serialize) -> Result<(), CliError> {
        self.print(context, &client.call(Method::POST, self.path, Extra::json(body)).await?)
    }

    async fn change(
        &self,
        context: &Context,
        client: &Client,
        name: &str,
        body: &impl serde::Serialize,
    ) -> Result<(), CliError> {
        self.print(context, &client.call(Method::PATCH, &self.item(name), Extra::json(body)).await?)
    }

    async fn remove(&self, client: &Client, name: &str) -> Result<(), CliError> {
        client.call(Method::DELETE, &self.item(name), Extra::default()).await.map(drop)
    }

    fn print(&self, context: &Context, item: &Value) -> Result<(), CliError> {
        context.output.one(item, self.columns, self.key)
    }
}

/// Parses a name that becomes part of a URL path, where an empty or dotted segment would select another route.
fn name(text: &str) -> Result<String, String> {
    match text.trim() {
        "" | "." | ".." => Err("expected a name".to_owned()),
        name => Ok(name.to_owned()),
    }
}
