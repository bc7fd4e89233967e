//! Parses the text of `squeue`, `scontrol` and `sacctmgr`. Their `--json` needs slurmrestd's plugins, and varies by release.
//!
//! Times are seconds since 1970, because of `SLURM_TIME_FORMAT`.

use crate::slurm::answers::{Job, Node, Partition, Reservation};
use crate::slurm::limits::Accounting;
use crate::slurm::listing::COMMENT_PREFIX;
use crate::slurm::transport::CoreMemory;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// For `squeue --Format`. Without a width, nothing is truncated. The reason is free text, so it comes last.
pub(super) const JOB_FORMAT: &str = "JobID:|,ArrayJobID:|,ArrayTaskID:|,State:|,exit_code:|,RestartCnt:|,TimeLimit:|,\
    TimeUsed:|,SubmitTime:|,StartTime:|,EndTime:|,PreemptTime:|,UserName:|,Name:|,Comment:|,Reason:|";
const JOB_FIELDS: usize = 16;

/// Prints the user's default account, the QOS and the user's associations, each after a line with its name.
pub(super) const ACCOUNTING_SCRIPT: &str = r#"user=$(id -un) &&
echo user && sacctmgr -nP show user "$user" format=DefaultAccount &&
echo qos && sacctmgr -nP show qos format=Name,Flags,MaxWall,MaxTRES,GrpTRES,MaxTRESPU,MaxTRESPA,MinTRES,UsageFactor &&
echo associations && sacctmgr -nP show associations user="$user" format=Account,Partition,QOS,DefaultQOS,MaxWall,MaxTRES,GrpTRES"#;

/// The flags of a QOS that affect limits, as `sacctmgr` and slurmrestd name them.
const QOS_FLAGS: [(&str, &str); 4] = [
    ("OverPartQOS", "OVERRIDE_PARTITION_QOS"),
    ("PartitionTimeLimit", "PARTITION_TIME_LIMIT"),
    ("PartitionMaxNodes", "PARTITION_MAXIMUM_NODE"),
    ("PartitionMinNodes", "PARTITION_MINIMUM_NODE"),
];

/// Commands print an error's text but not its number, which the rules go by. Source: Slurm's `slurm_errno.c`.
const ERRORS: [(&str, i64); 33] = [
    ("Resource temporarily unavailable", 11),
    ("Invalid partition name", 2000),
    ("No partition specified", 2001),
    ("Access/permission denied", 2002),
    ("group not permitted", 2003),
    ("More processors requested", 2005),
    ("Node count specification invalid", 2006),
    ("MaxJobCount limit", 2007),
    ("Unable to create job record", 2007),
    ("Job size specification", 2008),
    ("Immediate execution impossible", 2013),
    ("Requested node configuration is not available", 2014),
    ("Requested partition configuration not available", 2015),
    ("Invalid feature specification", 2029),
    ("Memory required by task is not available", 2044),
    ("Invalid account", 2045),
    ("Invalid license specification", 2048),
    ("violates accounting/QOS policy", 2050),
    ("Requested time limit is invalid", 2051),
    ("Access denied to requested reservation", 2052),
    ("Requested reservation is invalid", 2053),
    ("Requested reservation not usable", 2056),
    ("Invalid wckey specification", 2057),
    ("Invalid qos specification", 2066),
    ("Required node not available", 2068),
    ("CPU count specification invalid", 2069),
    ("Required partition not available", 2070),
    ("Invalid generic resource", 2072),
    ("Partition in DOWN state", 2101),
    ("System submissions disabled", 2105),
    ("Invalid Trackable RESource", 2115),
    ("Invalid GRES specification", 2119),
    ("Requested GRES option unsupported", 2122),
];

/// Errors after which the controller may have got the request, or is not there to refuse it.
const CONNECTION_ERRORS: [&str; 13] = [
    "Unable to contact",
    "Communication",
    "Message send failure",
    "Message receive failure",
    "Unexpected message",
    "Socket timed out",
    "Zero Bytes",
    "Header lengths",
    "Connection",
    "Rate limit exceeded",
    "standby mode",
    "authentication",
    "configuration source",
];

/// The number of the error in a command's messages, or 0.
pub(super) fn error_number(messages: &str) -> i64 {
    ERRORS.iter().find(|(text, _)| messages.contains(text)).map_or(0, |(_, number)| *number)
}

pub(super) fn is_connection_error(message: &str) -> bool {
    CONNECTION_ERRORS.iter().any(|text| message.contains(text))
}

/// 0 for `N/A`, `Unknown` and the like.
fn number(text: &str) -> i64 {
    text.parse().unwrap_or(0)
}

/// Parses `[DAYS-][HOURS:]MINUTES:SECONDS`. `None` for `UNLIMITED` and the like.
fn seconds(text: &str) -> Option<i64> {
    let (days, clock) = text.split_once('-').unwrap_or(("0", text));
    let add = |sum: i64, part: &str| sum.checked_mul(60)?.checked_add(part.parse().ok()?);
    days.parse::<i64>().ok()?.checked_mul(86_400)?.checked_add(clock.split(':').try_fold(0, add)?)
}

fn minutes(text: &str) -> Option<i64> {
    Some(seconds(text)? / 60)
}

fn list(text: &str) -> Vec<String> {
    text.split(',').filter(|word| !word.is_empty()).map(str::to_owned).collect()
}

/// Causeway's jobs in the output of `squeue`. `None` unless the header shows that it has understood [`JOB_FORMAT`].
pub(super) fn jobs(text: &str) -> Option<Vec<Job>> {
    let mut lines = text.lines().skip_while(|line| !line.starts_with("JOBID|"));
    let is_understood = lines.next()?.matches('|').count() == JOB_FIELDS;
    is_understood.then(|| lines.filter_map(job).filter(|job| job.comment.starts_with(COMMENT_PREFIX)).collect())
}

fn job(line: &str) -> Option<Job> {
    let fields: Vec<&str> = line.splitn(JOB_FIELDS, '|').collect();
    let [id, array, index, state, exit, restarts, limit, used, submit, start, end, preempt, user, name, comment, why] =
        <[&str; JOB_FIELDS]>::try_from(fields).ok()?;

    // Slurm 22.05 prints the status of `wait`, and newer releases `CODE:SIGNAL`.
    let exit_code = exit.split_once(':').map_or(number(exit), |(code, signal)| (number(code) << 8) | number(signal));
    // A description may follow the reason, or replace it.
    let why = why.trim_end_matches('|');
    let why = why.split_once(", ").filter(|(name, _)| !name.contains(' ')).map_or(why, |(name, _)| name);

    let mut job = Job {
        job_id: id.parse().ok()?,
        name: name.to_owned(),
        comment: comment.to_owned(),
        user_name: user.to_owned(),
        job_state: state.to_owned(),
        state_reason: why.to_owned(),
        exit_code,
        submit_time: number(submit),
        restart_cnt: number(restarts),
        time_limit: minutes(limit).unwrap_or(0),
        start_time: number(start),
        end_time: number(end),
        preempt_time: number(preempt),
        ..Job::default()
    };
    if index != "N/A" {
        job.array_job_id = number(array);
        job.array_task_id = index.parse().ok();
        if job.array_task_id.is_none() {
            index.clone_into(&mut job.array_task_string);
        }
    }
    // The time used already leaves out suspensions. It matters only for why a job has failed.
    if state == "FAILED" {
        job.suspend_time = job.end_time;
        job.pre_sus_time = seconds(used).unwrap_or(0);
    }
    Some(job)
}

/// A line of `scontrol --oneliner`: `Key=value` pairs, whose values may have spaces.
struct Record<'a> {
    line: &'a str,
    fields: BTreeMap<&'a str, &'a str>,
}

impl<'a> Record<'a> {
    /// The first word of a value, or nothing if it is not set.
    fn get(&self, key: &str) -> &'a str {
        self.fields.get(key).copied().filter(|value| !matches!(*value, "(null)" | "N/A")).unwrap_or_default()
    }

    /// A node's reason, without the `[user@time]` that ends it.
    fn reason(&self) -> &'a str {
        let rest = self.line.split_once(" Reason=").map_or("", |(_, rest)| rest);
        let is_stamp = |at: &usize| rest[*at..].split(']').next().is_some_and(|inside| inside.contains('@'));
        let stamp = rest.match_indices(" [").map(|(at, _)| at).find(is_stamp);
        rest[..stamp.or_else(|| rest.find(" Comment=")).unwrap_or(rest.len())].trim()
    }
}

/// The records whose first key is `kind`. Free text follows the fields that matter, so the first of two equal keys wins.
fn records<'a>(text: &'a str, kind: &str) -> Vec<Record<'a>> {
    let lines = text.lines().filter(|line| line.split_once('=').is_some_and(|(key, _)| key == kind));
    let record = |line: &'a str| {
        let mut fields = BTreeMap::new();
        for (key, value) in line.split(' ').filter_map(|word| word.split_once('=')) {
            fields.entry(key).or_insert(value);
        }
        Record { line, fields }
    };
    lines.map(record).collect()
}

pub(super) fn nodes(text: &str) -> Vec<Node> {
    let node = |record: &Record<'_>| {
        // Releases before 21.08 mark a node that does not respond with `*`.
        let state = record.get("State");
        let flags = state.contains('*').then(|| "NOT_RESPONDING".to_owned());
        Node {
            name: record.get("NodeName").to_owned(),
            cpus: number(record.get("CPUTot")),
            effective_cpus: number(record.get("CPUEfctv")),
            tres: record.get("CfgTRES").to_owned(),
            specialized_memory: number(record.get("MemSpecLimit")),
            alloc_cpus: number(record.get("CPUAlloc")),
            real_memory: number(record.get("RealMemory")),
            alloc_memory: number(record.get("AllocMem")),
            temporary_disk: number(record.get("TmpDisk")),
            gres: record.get("Gres").to_owned(),
            gres_used: record.get("GresUsed").to_owned(),
            features: record.get("AvailableFeatures").to_owned(),
            state: state.split('+').map(|word| word.trim_end_matches('*').to_owned()).collect(),
            state_flags: flags.into_iter().collect(),
            reason: record.reason().to_owned(),
            partitions: list(record.get("Partitions")),
        }
    };
    records(text, "NodeName").iter().map(node).collect()
}

pub(super) fn partitions(text: &str) -> Vec<Partition> {
    let partition = |record: &Record<'_>| {
        let minutes_max = minutes(record.get("MaxTime"));
        let nodes_max = record.get("MaxNodes").parse().ok();
        let qos = Some(record.get("QoS")).filter(|qos| !qos.is_empty());
        let mut partition =
            Partition::new(record.get("PartitionName"), record.get("State"), minutes_max, nodes_max, qos);
        partition.core_mib_max = record.get("MaxMemPerCPU").parse().ok();
        partition.with_nodes_min(record.get("MinNodes").parse().ok())
    };
    records(text, "PartitionName").iter().map(partition).collect()
}

pub(super) fn reservations(text: &str) -> Vec<Reservation> {
    let reservation = |record: &Record<'_>| Reservation {
        name: record.get("ReservationName").to_owned(),
        node_list: record.get("Nodes").to_owned(),
        start_time: number(record.get("StartTime")),
        end_time: number(record.get("EndTime")),
        flags: list(record.get("Flags")),
    };
    records(text, "ReservationName").iter().map(reservation).collect()
}

/// The memory of a core, from a partition's record and the cluster's settings.
pub(super) fn core_memory(text: &str, of_cluster: CoreMemory) -> CoreMemory {
    let partitions = records(text, "PartitionName");
    let Some(partition) = partitions.first() else { return of_cluster };

    let has_other_default =
        partition.get("JobDefaults").contains("DefMemPerGPU") || partition.get("DefMemPerNode").parse::<u64>().is_ok();
    let default_mib = partition.get("DefMemPerCPU").parse().ok().or(of_cluster.default_mib);
    CoreMemory {
        default_mib: default_mib.filter(|_| !has_other_default),
        max_mib: partition.get("MaxMemPerCPU").parse().ok().or(of_cluster.max_mib),
    }
}

/// An amount of a trackable resource. Memory has a unit, and is returned in MiB.
fn tres_count(text: &str) -> Option<u64> {
    let number = text.trim_end_matches(['M', 'G', 'T', 'P']);
    let shift = match &text[number.len()..] {
        "G" => 10,
        "T" => 20,
        "P" => 30,
        _ => 0,
    };
    Some((number.parse::<f64>().ok()? * f64::from(1_u32 << shift)) as u64)
}

/// Column `index` of `columns`, a list such as `cpu=9,gres/gpu=4`, in slurmrestd's form.
fn tres(columns: &[&str], index: usize) -> Value {
    let items = columns.get(index).into_iter().flat_map(|list| list.split(','));
    let entries = items.filter_map(|item| item.split_once('=')).map(|(resource, count)| {
        let (kind, name) = resource.split_once('/').unwrap_or((resource, ""));
        json!({ "type": kind, "name": name, "count": tres_count(count) })
    });
    entries.collect()
}

/// Parses the output of [`ACCOUNTING_SCRIPT`].
pub(super) fn accounting(text: &str) -> Option<Accounting> {
    let (default_account, rest) = text.strip_prefix("user")?.split_once("\nqos\n")?;
    let (qos_lines, association_lines) = rest.split_once("associations\n")?;

    let mut qos = Vec::new();
    for line in qos_lines.lines() {
        let columns: Vec<&str> = line.split('|').collect();
        let [name, flags, wall, ref lists @ ..] = columns[..] else { continue };
        let flags: Vec<&str> = QOS_FLAGS.iter().filter(|(own, _)| flags.contains(own)).map(|(_, flag)| *flag).collect();

        let per = json!({ "job": tres(lists, 0), "user": tres(lists, 2), "account": tres(lists, 3) });
        let max = json!({ "wall_clock": { "per": { "job": minutes(wall) } }, "tres": { "per": per, "total": tres(lists, 1) } });
        let min = json!({ "tres": { "per": { "job": tres(lists, 4) } } });
        let factor = lists.get(5).and_then(|text| text.parse::<f64>().ok());
        qos.push(json!({ "name": name, "flags": flags, "usage_factor": factor, "limits": { "max": max, "min": min } }));
    }

    let mut associations = Vec::new();
    for line in association_lines.lines() {
        let columns: Vec<&str> = line.split('|').collect();
        let [account, partition, allowed, default, wall, ref lists @ ..] = columns[..] else { continue };

        let amounts = json!({ "per": { "job": tres(lists, 0) }, "total": tres(lists, 1) });
        let max = json!({ "jobs": { "per": { "wall_clock": minutes(wall) } }, "tres": amounts });
        associations.push(json!({ "account": account, "partition": partition, "qos": list(allowed), "max": max,
            "is_default": default_account.lines().any(|name| name == account), "default": { "qos": default } }));
    }
    serde_json::from_value(json!({ "qos": qos, "associations": associations })).ok()
}

/// The samples are shortened output of Slurm 22.05.8.
#[cfg(test)]
mod tests {
    use super::*;
    use crate::slurm::gres::Gres;
    use crate::slurm::site::JobOptions;

    #[test]
    fn jobs_are_read_in_old_and_new_formats() {
        let text = "JOBID|ARRAY_JOB_ID|ARRAY_TASK_ID|STATE|EXIT_CODE|RESTART_COUNT|TIME_LIMIT|TIME|SUBMIT_TIME|START_TIME|END_TIME|PREEMPT_TIME|USER|NAME|COMMENT|REASON|
1|1|N/A|COMPLETED|0|0|1:00:00|0:00|10|10|10|N/A|me|wrap|(null)|None|
4|4|N/A|FAILED|1792|0|1-00:03:00|1:05|10|20|90|N/A|me|a|causeway:o|NonZeroExitCode|
5|5|N/A|FAILED|7:0|0|UNLIMITED|0:00|10|20|90|80|me|b|causeway:o|NonZeroExitCode|
6|6|2-3|PENDING|0|0|3:00|0:00|10|N/A|N/A|N/A|me|causeway-array|causeway:o c d e f|ReqNodeNotAvail, UnavailableNodes:n1|
7|6|1|RUNNING|0|0|3:00|0:00|10|20|200|N/A|guest|causeway-array|causeway:o c d e f|None|
";
        let [old, new, waiting, element] = <[Job; 4]>::try_from(jobs(text).unwrap()).unwrap();
        assert_eq!((old.exit_code, old.time_limit, old.pre_sus_time, old.array_job_id), (7 << 8, 1443, 65, 0));
        assert_eq!((new.exit_code, new.time_limit, new.preempt_time), (7 << 8, 0, 80));
        assert_eq!((waiting.array_task_string.as_str(), waiting.state_reason.as_str()), ("2-3", "ReqNodeNotAvail"));
        assert_eq!((element.handle().to_string().as_str(), element.user_name.as_str()), ("6_1", "guest"));

        for unknown in ["", "JOBID|STATE|\n4|FAILED|"] {
            assert_eq!(jobs(unknown), None);
        }
    }

    #[test]
    fn free_text_does_not_change_a_nodes_fields() {
        let text = "NodeName=n7 CPUAlloc=2 CPUEfctv=60 CPUTot=64 AvailableFeatures=(null) Gres=gpu:8 GresUsed=gpu:1(IDX:0) \
            OS=Linux 6.1 #1 SMP  RealMemory=512000 MemSpecLimit=12000 State=MIXED+DRAIN Partitions=gpu,all  \
            Reason=fan [2] broke, State=IDLE [root@1799026070] Comment=none\n";
        let [node] = <[Node; 1]>::try_from(nodes(text)).unwrap();
        assert_eq!((node.usable_cpus(), node.usable_memory(), node.features.as_str()), (60, 500_000, ""));
        assert_eq!(node.state_and_flags(), ("mixed".to_owned(), vec!["DRAIN"]));
        assert_eq!((node.reason.as_str(), node.partitions.len()), ("fan [2] broke, State=IDLE", 2));

        let text = "ReservationName=m StartTime=10 EndTime=20 Nodes=n[1-2] PartitionName=(null) Flags=MAINT,SPEC_NODES";
        let [one] = <[Reservation; 1]>::try_from(reservations(text)).unwrap();
        assert_eq!((one.end_time, one.node_list.as_str(), one.has_flag("MAINT")), (20, "n[1-2]", true));
        assert!(reservations("No reservations in the system\n").is_empty());
    }

    #[test]
    fn a_job_cannot_exceed_the_limits_of_its_user_or_group() {
        let text = "user\nlab\nqos\nnormal||||gres/gpu=16,cpu=100|gres/gpu:h800=4,mem=1.50G|node=3|gres/gpu=1\n\
            associations\nlab||normal|||cpu=64|cpu=10\n";
        let of = |kind: &str| {
            let gres = Gres { name: "gpu".to_owned(), kind: kind.to_owned(), count: 8, used: 0 };
            accounting(text).unwrap().job_limits("gpu", None, &JobOptions::default(), Some(&gres))
        };

        // The QOS's limit for the group replaces the association's.
        let limits = of("h800");
        assert_eq!((limits.nodes, limits.cores, limits.memory_mib), (Some(3), Some(64), Some(1536)));
        assert_eq!((limits.devices, limits.devices_min, of("a100").devices), (Some(4), Some(1), Some(16)));
    }

    #[test]
    fn limits_come_from_the_partition_the_qos_and_the_association() {
        let partitions = partitions("PartitionName=gpu QoS=N/A MaxNodes=UNLIMITED MaxTime=1-00:00:00 State=UP\n");
        let text = "user\nshared\nqos\nnormal|||\nlong|PartitionTimeLimit|2-00:00:00|cpu=9,node=4\nassociations\n\
            shared||long,normal|normal|02:00:00|\nguests||long,normal|normal||\n";
        let accounting = accounting(text).unwrap();
        let of = |account: Option<&str>, qos: Option<&str>| {
            let mut options = JobOptions { account: account.map(str::to_owned), ..JobOptions::default() };
            options.qos = qos.map(str::to_owned);
            let limits = accounting.job_limits("gpu", partitions.first(), &options, None);
            (limits.minutes, limits.nodes)
        };
        assert_eq!(of(None, None), (Some(120), None));
        assert_eq!(of(Some("guests"), None), (Some(1440), None));
        assert_eq!(of(None, Some("long")), (Some(2880), Some(4)));
    }
}
