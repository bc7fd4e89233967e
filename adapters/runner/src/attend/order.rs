//! Builds the order that a runner executes.

use crate::config::GatewayConfig;
use crate::proto;
use crate::record::GatewayRecord;
use adapter_contract::contract::RunRequest;
use std::collections::BTreeMap;

/// Specializes the request for one rank of a gang.
pub(super) fn specialize(request: &mut RunRequest, rank: u32, address: String) {
    request.env.insert("CAUSEWAY_RANK".to_owned(), rank.to_string());
    request.env.insert("CAUSEWAY_RANKS".to_owned(), request.ranks.to_string());
    if !address.is_empty() {
        request.env.insert("CAUSEWAY_RANK0_ADDRESS".to_owned(), address);
    }
    if rank > 0 {
        request.outputs.clear();
    }
}

pub(super) fn build(record: &GatewayRecord, config: &GatewayConfig) -> proto::Order {
    let request = &record.request;
    let mut env: BTreeMap<String, String> = request.env.clone();
    env.extend(adapter_builtin::command::variables::reserved(request));
    proto::Order {
        command: request.command.clone(),
        env: env.into_iter().collect(),
        inputs: request
            .inputs
            .iter()
            .map(|input| proto::Input {
                path: input.path.clone(),
                digest: input.digest.0.to_vec(),
                executable: input.executable,
            })
            .collect(),
        outputs: request
            .outputs
            .iter()
            .map(|output| proto::Output { path: output.path.clone(), optional: output.optional })
            .collect(),
        max_runtime_ms: request.max_runtime_ms,
        lease_ttl_ms: request.lease_ttl_ms,
        freeze_on_lapse: request.freeze_on_lapse,
        memory_bytes: request.need.memory_bytes,
        log_bytes_max: config.log_bytes_max,
        linger_ms: config.linger_ms,
        options: Some(record.options.clone().into()),
        output_bytes_max: config.output_bytes_max,
        volumes: request
            .volumes
            .iter()
            .map(|volume| proto::Volume { name: volume.name.clone(), path: volume.path.clone() })
            .collect(),
    }
}
