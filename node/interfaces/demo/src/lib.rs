//! The programs of the lab's demo job. A task ships this binary as an input, and the provider runs it.
//!
//! The programs do not depend on Causeway and are deterministic. For a given seed, `lu` and `infer` produce the same
//! bytes on every machine; the last digits of `train` depend on the platform's `tanh`. The result checks
//! (`node_lab::check`) share no code with this crate.

use clap::{Parser, Subcommand};
use std::path::PathBuf;
use std::process::ExitCode;

mod data;
mod infer;
mod lu;
mod noise;
mod train;

/// Sample workloads for the Causeway demo.
#[derive(Parser)]
#[command(name = "causeway-demo", version)]
struct Arguments {
    #[command(subcommand)]
    verb: Workload,
}

#[derive(Subcommand)]
enum Workload {
    /// Solve a dense FP64 system by LU with partial pivoting; writes solution.bin and residual.json
    Lu {
        /// Order of the system
        #[arg(long, default_value_t = 3200, value_parser = clap::value_parser!(u32).range(1..=20_000))]
        n: u32,
        /// Seed that generates the system
        #[arg(long, default_value_t = 7)]
        seed: u64,
        /// Output directory
        #[arg(long, default_value = ".")]
        out: PathBuf,
    },
    /// Train a small network on a CSV of x,y,label; writes model.json and losses.csv
    Train {
        /// Training data file
        #[arg(long, default_value = "data.csv")]
        data: PathBuf,
        /// Maximum number of epochs
        #[arg(long, default_value_t = 400, value_parser = clap::value_parser!(u32).range(1..=100_000))]
        epochs: u32,
        /// Stop at this mean loss; exit code 1 if it is not reached
        #[arg(long, default_value_t = 0.0005)]
        target_loss: f64,
        /// Seed for the initial weights and the batch order
        #[arg(long, default_value_t = 7)]
        seed: u64,
        /// Output directory
        #[arg(long, default_value = ".")]
        out: PathBuf,
    },
    /// Run a fixed INT8 network over a batch of rows; writes logits.bin and labels.json
    Infer {
        /// Input file with rows of 256 signed bytes
        #[arg(long, default_value = "batch.bin")]
        batch: PathBuf,
        /// Seed that generates the network's weights
        #[arg(long, default_value_t = 7)]
        seed: u64,
        /// Output directory
        #[arg(long, default_value = ".")]
        out: PathBuf,
    },
    /// Generate the data set for `train`: two spirals
    MakeData {
        /// Points in each spiral
        #[arg(long, default_value_t = 1500, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
        points: u32,
        /// Seed for the noise
        #[arg(long, default_value_t = 7)]
        seed: u64,
        /// Output file
        #[arg(long, default_value = "data.csv")]
        out: PathBuf,
    },
    /// Generate the input for `infer`
    MakeBatch {
        /// Number of rows
        #[arg(long, default_value_t = 8192, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
        rows: u32,
        /// Seed that generates the rows
        #[arg(long, default_value_t = 7)]
        seed: u64,
        /// Output file
        #[arg(long, default_value = "batch.bin")]
        out: PathBuf,
    },
}

/// Parses the command line and runs the selected workload.
pub fn main() -> ExitCode {
    let done = match Arguments::parse().verb {
        Workload::Lu { n, seed, out } => lu::run(n as usize, seed, &out),
        Workload::Train { data, epochs, target_loss, seed, out } => train::run(&data, epochs, target_loss, seed, &out),
        Workload::Infer { batch, seed, out } => infer::run(&batch, seed, &out),
        Workload::MakeData { points, seed, out } => data::write_spirals(points, seed, &out),
        Workload::MakeBatch { rows, seed, out } => data::write_batch(rows, seed, &out),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("causeway-demo: {error}");
            ExitCode::FAILURE
        }
    }
}
