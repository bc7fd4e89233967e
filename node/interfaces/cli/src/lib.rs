//! All of the CLI's subcommands: those of `node-commands`, and those that need the sandbox or the plugin host.

pub mod adapter;
pub mod host;
pub mod worker;

pub use node_commands::clock;
pub use node_commands::guest;
pub use node_commands::proposal;
pub use node_commands::{
    CliError, Client, Column, Context, Exit, Extra, Format, Global, Kind, ListArgs, Output, Reply, StreamEvent, Target,
    Wanted, block_on, confirm, duration, encode, read_text, version,
};
pub use node_commands::{
    access, alert, audit, billing, client, config, credit, data, debug, dict, doctor, enter, exit, find, gpus, help,
    id, installed, machine, mail, member, order, output, partner, pool, pool_collection, pool_definition, pool_elastic,
    portal, prices, program, project_secret, quota, region, registry, report, resource, results, scheduling, secret,
    service, service_key, signin, spot, standby, task, terminal, vault, volume, webhook, workspace,
};
