//! Runs one end-to-end benchmark and prints its results as a JSON object. See `USAGE` for the list.

use cpi::task::Durability;
use e2e::bench::checkpoint::Part;
use e2e::bench::place::PlacementParams;
use e2e::bench::{
    access, array, available, billing, checkpoint, checkpoint_copy, etcd, everyday, fifty, files, flood, gossip, idle,
    inventory, lists, memory, million, network, overload, place, plugins, predict, reads, receipts, resolve, standby,
    thirty, transfers, workers, writes,
};
use std::process::ExitCode;

const USAGE: &str = "usage: bench resolve [IDENTIFIERS] [SECONDS] [CONNECTIONS]
       bench place [PER_SECOND] [SECONDS]     placement on fake pools with instant runs; only other regions have the chip
       bench spread [PER_SECOND] [SECONDS]    like place, but every region fits, including the origin
       bench decide [PER_SECOND] [SECONDS]    like place, at a low rate, to measure decision times
       bench local [PER_SECOND] [SECONDS]     placement with real local processes
       bench flood [TASKS]
       bench array [ELEMENTS] [ROUNDS] [REMOTE_ELEMENTS]
                                              an array of /bin/true on one node, compared with HyperQueue, xargs,
                                              bubblewrap, and a container image on another region's workers
       bench overload [SECONDS] [SERVERS]     one node at five times its peak rate, beside a quiet project and region
       bench overload-apart [SECONDS] [SERVERS]  the same, with the load generator on a core that the nodes do not use
       bench access [USERS] [ROUNDS]          resolve and submit with users' tokens, compared with the API key
       bench billing [TASKS] [ROUNDS]         the throughput of flood with billing, compared with that without
       bench standby [TASKS] [ROUNDS]         submissions with and without a standby node; planned switches and takeovers
       bench lists [COUNT] [KEEP_SECONDS]     list times with COUNT tasks and identifiers; then keeps the node for a browser
       bench receipts [COUNT]                 filtered lists of receipts and invoices with COUNT receipts
       bench million [IDENTIFIERS] [POOL_PERCENT]  resolve, search, restart and new replicas with a large registry
       bench everyday [MIB] [FILES] [ELEMENTS]  run, data put, a dataset's use, data get, an output and a sweep, beside rsync
       bench input [MIB]                      staging of one input in another region, compared with curl plus sha256sum
       bench folder [FILES]                   staging of a folder of small files in another region
       bench dataset [FILES] [KIB] [DISTINCT]  the upload of a dataset, its first run in another region, and cached runs
       bench checkpoint [MIB] [FILES]         saves of four ranks on disk and in S3, compared with restic; needs root
       bench checkpoint-costs|checkpoint-disk|checkpoint-s3 [MIB] [FILES]  one of its three parts
       bench checkpoint-copy [MIB] [ROUNDS]   a checkpoint's encrypted copy to a custodian, compared with a plain one to the origin
       bench distance [MIB] [RTT_MS]          one input through the lab's relay, compared with loopback
       bench edit [MIB] [RTT_MS]              the same after a small edit, compared with its first transfer
       bench rsync [MIB] [RTT_MS] [LOSS_PER_MILLION]  one input on a long link, compared with rsync over ssh; needs root
       bench change [MIB]                     bytes sent again after an insertion; needs root
       bench transfer-latency [MIB] [RTT_MS]  decisions and lease renewals during a transfer, compared with idle ones
       bench network [--help]                 cuts, NAT, a proxy, lossy UDP and a relay with real packets; prints a table; needs root
       bench idle [SECONDS]
       bench memory [PER_SECOND] [MINUTES]    whether memory levels off under a steady flow of tasks
       bench workers [WORKERS] [RUNS] [SECONDS]  memory and CPU use of one node with stand-in workers and lasting runs
       bench swap [TASKS] [PER_SECOND]        swap a plugin's version under running tasks and requests
       bench plugins [COUNT]                  memory of a node with idle plugins
       bench inventory [HOSTS] [CHANGES]      time to load a large OpenStack inventory and to detect changes
       bench writes [CLIENTS] [SECONDS]       registry writes with three voters
       bench etcd [CLIENTS] [SECONDS] [ROUNDS]  registry writes compared with etcd
       bench reads [CLIENTS] [SECONDS]        linearizable and stale registry reads with three voters
       bench etcd-reads [CLIENTS] [SECONDS] [ROUNDS]  registry reads compared with etcd
       bench available [SECONDS]              share of requests served while nodes are killed in turn
       bench fifty [NODES]                    fifty nodes, each running one task on its neighbour
       bench thirty [PER_SECOND] [SECONDS] [RTT_MS]  placement across thirty nodes; every task runs remotely
       bench gossip [NODES] [FLIPS]           capacity digest propagation compared with the simulator
       bench predict [TASKS] [SEED]           one scenario on five real nodes and in the simulator

place, spread, decide, local, flood and thirty take --durability local|quorum: store each task on its origin only, or on two
other regions as well. Default: the nodes' own setting.";

/// Benchmarks that accept `--durability`.
const WITH_TASKS: [&str; 6] = ["place", "spread", "decide", "local", "flood", "thirty"];

/// Removes `--durability` from the arguments. Fails if the value is unknown or the benchmark does not accept it.
fn durability(arguments: &mut Vec<String>) -> Result<Option<Durability>, ()> {
    let Some(at) = arguments.iter().position(|argument| argument == "--durability") else { return Ok(None) };
    let named = match arguments.get(at + 1).map(String::as_str) {
        Some("local") => Durability::Local,
        Some("quorum") => Durability::Quorum,
        _ => return Err(()),
    };
    arguments.drain(at..at + 2);
    let useful = arguments.first().is_some_and(|name| WITH_TASKS.contains(&name.as_str()));
    if useful { Ok(Some(named)) } else { Err(()) }
}

fn main() -> ExitCode {
    e2e::ring::poll_promptly();

    let mut arguments: Vec<String> = std::env::args().skip(1).collect();
    if arguments.first().is_some_and(|name| name == "network") {
        return network::main(&arguments);
    }

    let Ok(durability) = durability(&mut arguments) else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    let number = |at: usize, default: u64| match arguments.get(at) {
        None => Ok(default),
        Some(text) => text.parse::<u64>().map_err(|_| ()),
    };
    let parsed = (number(1, 0), number(2, 0), number(3, 0));
    let (Ok(_), Ok(_), Ok(_)) = parsed else {
        eprintln!("{USAGE}");
        return ExitCode::from(2);
    };
    let or = |at: usize, default: u64| number(at, default).unwrap_or(default);
    let runtime = match tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("bench: {error}");
            return ExitCode::FAILURE;
        }
    };
    let placing = |rate: u64, seconds: u64, backend, only_elsewhere| {
        let (rate, seconds) = (or(1, rate) as f64, or(2, seconds));
        PlacementParams { rate, seconds, backend, only_elsewhere, durability }
    };
    let saving = |parts: &'static [Part]| checkpoint::run(or(1, 2048), or(2, 4), parts);
    let result = runtime.block_on(async {
        match arguments.first().map(String::as_str) {
            Some("resolve") => resolve::run(or(1, 100_000), or(2, 20), or(3, 32) as usize).await.map(Some),
            Some("place") => place::run(placing(600, 60, "fake", true)).await.map(Some),
            Some("spread") => place::run(placing(600, 60, "fake", false)).await.map(Some),
            Some("decide") => place::run(placing(20, 30, "fake", true)).await.map(Some),
            Some("local") => place::run(placing(600, 15, "local", false)).await.map(Some),
            Some("array") => {
                let count = or(1, 2_000).max(1);
                array::run(count, or(2, 3).max(1) as usize, or(3, count).max(1)).await.map(Some)
            }
            Some("flood") => flood::run(or(1, 10_000), durability).await.map(Some),
            Some(name @ ("overload" | "overload-apart")) => {
                overload::run(or(1, 20), or(2, 64).clamp(1, 10_000) as u32, name == "overload-apart").await.map(Some)
            }
            Some("access") => access::run(or(1, 10_000).max(1) as usize, or(2, 11).max(1) as usize).await.map(Some),
            Some("billing") => billing::run(or(1, 10_000).max(1), or(2, 5).max(1) as usize).await.map(Some),
            Some("standby") => standby::run(or(1, 4_000).max(1), or(2, 5).max(1) as usize).await.map(Some),
            Some("lists") => lists::run(or(1, 100_000).max(1), or(2, 0)).await.map(Some),
            Some("receipts") => receipts::run(or(1, 300_000)).await.map(Some),
            Some("million") => million::run(or(1, 1_000_000), or(2, 20)).await.map(Some),
            Some("everyday") => {
                let sizes = everyday::Sizes { mib: or(1, 1024), files: or(2, 50_000), elements: or(3, 200) };
                everyday::run(sizes).await.map(Some)
            }
            Some("input") => files::large(or(1, 2048)).await.map(Some),
            Some("folder") => files::small(or(1, 10_000).max(1)).await.map(Some),
            Some("dataset") => files::dataset(or(1, 160).max(1), or(2, 65_536), or(3, u64::MAX).max(1)).await.map(Some),
            Some("checkpoint") => saving(&[Part::ThreeRegions, Part::Disk, Part::S3]).await.map(Some),
            Some("checkpoint-costs") => saving(&[Part::ThreeRegions]).await.map(Some),
            Some("checkpoint-disk") => saving(&[Part::Disk]).await.map(Some),
            Some("checkpoint-s3") => saving(&[Part::S3]).await.map(Some),
            Some("checkpoint-copy") => checkpoint_copy::run(or(1, 1024).max(1), or(2, 5).max(1)).await.map(Some),
            Some("edit") => transfers::edit(or(1, 384), or(2, 117)).await.map(Some),
            Some("distance") => transfers::distance(or(1, 2048), or(2, 117)).await.map(Some),
            Some("rsync") => transfers::rsync(or(1, 1024), or(2, 117), or(3, 0)).await.map(Some),
            Some("change") => transfers::change(or(1, 1024)).await.map(Some),
            Some("transfer-latency") => transfers::latency(or(1, 2048), or(2, 117)).await.map(Some),
            Some("idle") => idle::run(or(1, 30)).await.map(Some),
            Some("memory") => memory::run(or(1, 200).max(1) as f64, or(2, 10)).await.map(Some),
            Some("workers") => workers::run(or(1, 1_000).max(1), or(2, 10_000), or(3, 60).max(1)).await.map(Some),
            Some("swap") => plugins::swap(or(1, 200), or(2, 50)).await.map(Some),
            Some("plugins") => plugins::idle(or(1, 5)).await.map(Some),
            Some("inventory") => inventory::run(or(1, 5_000), or(2, 10)).await.map(Some),
            Some("writes") => writes::run(or(1, 64) as usize, or(2, 20)).await.map(Some),
            Some("etcd") => etcd::against(or(1, 64) as usize, or(2, 20), or(3, 3)).await.map(Some),
            Some("reads") => reads::run(or(1, 64).max(1) as usize, or(2, 20)).await.map(Some),
            Some("etcd-reads") => etcd::reads_against(or(1, 64).max(1) as usize, or(2, 20), or(3, 3)).await.map(Some),
            Some("available") => available::run(or(1, 45)).await.map(Some),
            Some("fifty") => fifty::run(or(1, 50).max(2) as usize).await.map(Some),
            Some("thirty") => thirty::run(or(1, 1_050).max(1) as f64, or(2, 30), or(3, 0), durability).await.map(Some),
            Some("gossip") => gossip::run(or(1, 5).max(2) as usize, or(2, 60) as usize).await.map(Some),
            Some("predict") => {
                let policy = node::app::placement::negotiation_config(&Default::default());
                predict::run(or(1, 300) as usize, or(2, 1), policy).await.map(Some)
            }
            _ => Ok(None),
        }
    });
    match result {
        Ok(Some(value)) => {
            println!("{value:#}");
            ExitCode::SUCCESS
        }
        Ok(None) => {
            eprintln!("{USAGE}");
            ExitCode::from(2)
        }
        Err(error) => {
            eprintln!("bench: {error:#}");
            ExitCode::FAILURE
        }
    }
}
