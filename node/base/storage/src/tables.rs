//! Every table of the node's record store.
//!
//! A table's id is the first byte of its keys on disk, so it never changes and is never reused. Each feature declares the
//! types of its keys and rows in a [`crate::Table`].
//!
//! A table is in escrow unless its declaration says why not. The escrow reads a table whole after each change, so one that
//! grows with every task or file needs such a reason. After a restore, rows from the escrow are newer than all others.

use Escrow::{Omitted, Only};
use Omission::{AtPeers, Derived, History, Large, Ledger, Local, NeedsFiles, ReadEarly};
use consensus_store::Table;

/// Which rows of a table other members keep in escrow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Escrow {
    /// All.
    Whole,
    /// Those whose keys have one of these prefixes.
    Only(&'static [&'static [u8]], Omission),
    /// None.
    Omitted(Omission),
}

/// Why rows are not in escrow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Omission {
    /// They record what has happened, and start nothing.
    History,
    /// They must agree with the ledger, which a restore rebuilds from the partners' signed documents.
    Ledger,
    /// Custodians, providers or other members have them too, and return them.
    AtPeers,
    /// The node computes or fetches them again.
    Derived,
    /// They describe this copy of the records, or its process.
    Local,
    /// The node has read them before it can reach the escrow.
    ReadEarly,
    /// They are of no use without files that the escrow lacks.
    NeedsFiles,
    /// They would outgrow a deposit.
    Large,
}

/// In [`REPORT_QUEUE`], the prefix of a submitted task's id.
pub const QUEUED_TASK: u8 = b't';
/// In [`REPORT_QUEUE`], the prefix of a row of changed receipts.
pub const QUEUED_RECEIPTS: u8 = b'r';

/// The name of a table in messages and metrics.
pub fn name(table: Table) -> &'static str {
    ALL.iter().find(|(_, id)| *id == table).map_or("UNKNOWN", |(name, _)| name)
}

/// Which rows of `table` are in escrow.
pub fn escrow_of(table: Table) -> Escrow {
    ESCROWS.iter().find(|(id, _)| *id == table).map_or(Escrow::Whole, |(_, escrow)| *escrow)
}

macro_rules! tables {
    ($($(#[$doc:meta])+ $name:ident = $id:literal $(, $escrow:expr)?;)*) => {
        $($(#[$doc])+ pub const $name: Table = Table($id);)*

        /// All tables with their names.
        pub const ALL: &[(&str, Table)] = &[$((stringify!($name), $name),)*];

        pub(crate) const ESCROWS: &[(Table, Escrow)] = &[$(($name, [$($escrow,)? Escrow::Whole][0]),)*];
    };
}

tables! {
    // node-access
    /// Projects, users, groups, roles, grants and tokens.
    ACCESS = b'a';
    /// Unused invitations to projects.
    PROJECT_INVITATIONS = 0x92;

    // node-alerts
    /// Alerts, and the highest id used.
    ALERTS = b'l';

    // node-artifacts
    /// The projects that uploaded each artifact.
    ARTIFACT_OWNERS = b'o', Omitted(NeedsFiles);

    // node-guests
    /// The runs and machines that the users of other regions have had here.
    GUEST_RUNS = 0xa2, Omitted(History);
    /// The banned users of other regions.
    GUEST_BANS = 0xa3;

    // node-audit
    /// Signed checkpoints of each member's audit log.
    AUDIT_CHECKPOINTS = b'c', Omitted(History);

    // node-backup
    /// The key of this region's escrow, other members' deposits, and the state of the last restore.
    ESCROW = 0x93, Omitted(Local);
    /// Copies of the tasks that have no other custodian, for the escrow.
    ESCROWED_TASKS = 0x94;
    /// The members that get this region's deposits.
    ESCROW_HOLDERS = 0x88;
    /// How many version numbers restores have skipped, and how many of those each counter has passed.
    SKIPPED_VERSIONS = 0x95;

    // node-billing
    /// Each run that this region provided or bought, with its receipts.
    BILLED_RUNS = b'0', Omitted(Ledger);
    /// The index of those runs that are open.
    OPEN_BILLED_RUNS = b'1', Omitted(Ledger);
    /// The index of receipts that wait for a countersignature, by buyer.
    RECEIPT_OUTBOX = b'2', Omitted(Ledger);
    /// The index of bought runs, by project.
    PROJECT_RUNS = b'3', Omitted(Ledger);
    /// The ledger's entries.
    LEDGER_ENTRIES = b'4', Omitted(Ledger);
    /// The totals of the ledger's accounts.
    LEDGER_BALANCES = b'5', Omitted(Ledger);
    /// Counters and the meters' checkpoint.
    BILLING_STATE = b'6', Omitted(Ledger);
    /// What billing missed while its driver had failed.
    BILLING_BACKLOG = 0xb8, Omitted(Ledger);
    /// The bookings that this region has sold.
    SOLD_BOOKINGS = 0xf4;
    /// The bookings that its projects have bought or requested.
    BOUGHT_BOOKINGS = 0xf5;
    /// Credit notes, by task.
    CREDIT_NOTES = 0xe0;
    /// Index of the credit notes that are yet to be decided, issued or reported.
    OPEN_CREDIT_NOTES = 0xe1;
    /// The metered machines and reservations.
    ALLOCATIONS = b'm', Omitted(Ledger);
    /// Pools' tariffs and projects' budgets.
    TARIFFS_AND_BUDGETS = b'7';
    /// The pools whose last tariff was deleted.
    WITHDRAWN_TARIFFS = 0xc6;
    /// The cost of each project's ended runs, by currency and month.
    PROJECT_SPENDING = b'8', Omitted(Ledger);
    /// The checked running time of runs that a budget limits.
    CHECKED_RUNS = 0xcc, Omitted(Ledger);
    /// The credit limits and vouchers of buyer regions and projects.
    PREPAID_ACCOUNTS = 0xcd;
    /// This region's prepaid accounts at its sellers.
    PREPAID_COPIES = 0xce, Omitted(AtPeers);
    /// The totals and the statement of each month with each partner.
    BILLED_MONTHS = b's', Omitted(Ledger);
    /// The index of billed runs, by month.
    MONTH_RUNS = b't', Omitted(Ledger);
    /// Payments to and from partners.
    PAYMENTS = b'u', Omitted(Ledger);
    /// The index of billed runs, by side, project and state.
    RECEIPT_INDEX = 0xd4, Omitted(Ledger);
    /// The user and the name of each task or machine that this region pays for.
    RUN_LABELS = 0xd5, Omitted(Ledger);
    /// The history of the discounts that this region has granted and received.
    DISCOUNTS = 0xd6;
    /// What each billed run was sold as, and its amounts before a correction.
    RUN_PRODUCTS = 0xf7, Omitted(Ledger);

    // node-credit
    /// The entries of each member's and partner's credit history.
    CREDIT_HISTORY = b'A', Omitted(History);
    /// Evidence from placement and billing that has yet to be counted.
    CREDIT_QUEUE = b'B', Omitted(History);
    /// The ids of the evidence that has been counted, by day.
    CREDIT_SEEN = b'H', Omitted(History);
    /// Daily sums of evidence, other members' ratings, appeals and probes.
    CREDIT_STATE = b'I', Only(&[b"a", b"p"], History);

    // node-http
    /// The networks from which each token was used and each user logged in.
    KNOWN_NETWORKS = b'n', Omitted(History);
    /// Stored responses to requests with an idempotency key.
    HTTP_RESPONSES = b'r', Omitted(History);

    // node-identity
    /// Sequence numbers reserved for signed statements.
    SIGNER_SEQUENCES = b'q', Omitted(Local);

    // node-intake
    /// Pools that were defined at run time.
    POOL_DEFINITIONS = b'b';
    /// Partners that this region sponsors.
    PARTNERS = b'd';
    /// The content of partners' qualification documents.
    PARTNER_DOCUMENTS = b'e', Omitted(Large);
    /// The sources of pools' values and their precedence, pools' past owners, and submissions for review.
    POOL_COLLECTION = b'J';
    /// The pools whose servers with chips take only tasks with chips.
    POOLS_REQUIRING_CHIPS = 0xc7;
    /// Whether members charge, and the pools in which a price that is absent counts as 0.
    POOL_PRICE_TERMS = 0xfe, Omitted(Derived);
    /// The default images and architectures that were set for pools at run time.
    POOL_SOFTWARE = 0xdb;
    /// The disputes of identifiers that this region raised, and their events.
    IDENTIFIER_DISPUTES = b'U';

    // node-mail
    /// Mail that the relay has not accepted yet.
    MAIL_OUTBOX = b'y', Omitted(History);

    // node-membership
    /// Signed votes on membership proposals.
    VOTES = b'v', Omitted(AtPeers);
    /// Invitations that this member issued, until they expire.
    INVITATIONS = b'i';
    /// How long each member has been away or on probation, as this node has measured.
    ATTENDANCE = 0x97, Omitted(History);

    // node-migrate
    /// When the records were converted from an earlier format.
    MIGRATION = 0x98, Omitted(Local);

    // node-orders
    /// Work orders, their templates and their unsent notifications.
    ORDERS = b'w';
    /// The content of orders' attachments.
    ORDER_ATTACHMENTS = b'x', Omitted(Large);

    // node-registry
    /// Own registry commands that wait for a quorum.
    PENDING_COMMANDS = b'p', Omitted(ReadEarly);
    /// Gossiped registrations that wait for a quorum.
    PENDING_STATEMENTS = b'g', Omitted(AtPeers);
    /// Own registrations that were acknowledged as pending and then refused.
    REFUSED_REGISTRATIONS = b'f', Omitted(ReadEarly);

    // node-reports
    /// Statistics by hour, day and month, and the last known capacity of each region.
    ROLLUPS = b'9', Omitted(History);
    /// What the statistics have yet to count. Keys begin with [`QUEUED_TASK`] or [`QUEUED_RECEIPTS`].
    REPORT_QUEUE = b'h', Omitted(History);
    /// The statistics of purchases, by user.
    USER_ROLLUPS = 0xd7, Omitted(History);
    /// This region's margins on its partners' pools, and its payouts to them.
    PARTNER_ACCOUNTS = 0xd8;

    // node-scheduling
    /// The scheduling settings that were changed at run time.
    SCHEDULING_POLICY = b'Z';
    /// Predicted run times, and past use for fair shares.
    QUEUE_HISTORY = 0x85, Omitted(History);

    // node-secrets
    /// Projects' secrets, encrypted with the vault's key. A key is the project, a zero byte and the secret's name.
    PROJECT_SECRETS = b'z';

    // node-models
    /// What the hubs have shown to each token.
    MODEL_SNAPSHOTS = 0xf3, Omitted(Derived);

    // node-volumes
    /// The lasting volumes of this region's projects.
    VOLUMES = 0xf0;
    /// The lasting volumes that this region keeps.
    HOSTED_VOLUMES = 0xf1;
    /// Limits on the volumes of projects and partner regions.
    VOLUME_QUOTAS = 0xf2;
    /// The snapshot schedules of this region's volumes, and their snapshots and moves in progress.
    VOLUME_SNAPSHOTS = 0xf6;

    // node-machines
    /// The machines of this region's projects.
    MACHINES = 0xc0;
    /// The machines that this region provides.
    HOSTED_MACHINES = 0xc1;
    /// To whom each pool rents machines, and with which images.
    POOL_MACHINE_TERMS = 0xc2;

    // node-chips
    /// The faults of this region's chips.
    CHIP_HISTORY = 0xc3, Omitted(History);
    /// Whether other regions may resolve each pool's chips.
    CHIP_PRIVACY = 0xc4;
    /// The chips that each run had in this region.
    RUN_CHIPS = 0xca, Omitted(History);

    // node-intake: attributes
    /// The service types, bandwidth, address and network that the operator has stated for each pool.
    POOL_ATTRIBUTES = 0xc5;

    // node-tasks and node-datasets: holdings
    /// The results that users have kept for longer, or deleted.
    RESULT_MARKS = 0xc8;
    /// The removals of tasks' files from other regions, and the policies that are being applied.
    TASK_REMOVALS = 0xc9, Only(&[b"c"], Large);
    /// The purges of datasets that regions have yet to confirm.
    DATASET_REMOVALS = 0xcb;

    // node-services
    /// Services, with their versions and replicas.
    SERVICES = 0x89;

    // node-streams
    /// The pools whose runs cannot be entered.
    POOLS_REFUSING_EXEC = 0xfb;

    // node-gateway
    /// The keys of services, as digests.
    SERVICE_KEYS = 0x8c;
    /// Requests and tokens by service, day and caller.
    SERVICE_USAGE = 0x8d, Omitted(History);

    // node-workspaces
    /// Workspaces, and the task of each.
    WORKSPACES = 0xfc;

    // node-datasets
    /// The versions of projects' datasets.
    DATASETS = 0xec;
    /// The last version number of each dataset, deleted or not.
    DATASET_NUMBERS = 0xed;
    /// The copies of datasets that this node stores, for any region.
    DATASET_COPIES = 0xee;
    /// Tasks whose outputs become datasets, deletions to send, rentals of copies, and the settings of the cache.
    DATASET_STATE = 0xef;

    // node-supply
    /// Operations on machines.
    OPERATIONS = b'M';
    /// The project of each machine and reservation.
    MACHINE_OWNERS = b'k';
    /// The last revision of each operation that its webhook acknowledged.
    WEBHOOK_DELIVERIES = b'W';
    /// Plugins that were registered over HTTP.
    PLUGINS = b'P';
    /// The current and previous program of each plugin that was swapped.
    PLUGIN_VERSIONS = b'V';
    /// The registered plugins that `causeway adapter add` made.
    ADDED_ADAPTERS = b'@';
    /// The address of the runner gateway that `causeway adapter add` opened.
    ADDED_GATEWAY = b'^';
    /// Plain machines that have joined this region's pools.
    WORKERS = b'~';
    /// By what each worker is known from copies of its folder.
    WORKER_LINEAGES = 0xaa, Omitted(History);
    /// The chips of each host, and its parts that are quarantined or excluded.
    HOSTS = 0xa8;
    /// The deadlines of drains.
    DRAINS = 0xa9;
    /// The terms on which pools sell spot capacity.
    POOL_SPOT_TERMS = 0xf8;
    /// The terms on which pools are booked, if they are not the region's.
    POOL_BOOKING_TERMS = 0xfa;
    /// Pools' hourly prices and carbon intensity.
    POOL_SERIES = 0xf9;
    /// The settings and machines of elastic pools.
    ELASTIC_POOLS = 0x8a;

    // node-tasks
    /// Task documents, as submitted.
    TASKS = b'T', Omitted(AtPeers);
    /// The custody record of each task.
    TASK_CUSTODY = b'C', Omitted(AtPeers);
    /// The history of each task.
    TASK_EVENTS = b'E', Omitted(AtPeers);
    /// Placement decisions, for `task explain`.
    TASK_DECISIONS = b'D', Omitted(History);
    /// Regions that had a task, by the attempt that they ran.
    TASK_STAYS = b'Y', Omitted(History);
    /// Projects' policies, the restrictions of volumes, and the tasks whose restrictions were lifted.
    PLACES = 0x9c;
    /// What arrays and waiting tasks have inherited, and the reads and deletions that have yet to be passed on.
    PLACE_NOTES = 0x9d, Only(&[b"d"], Large);
    /// Copies of the logs of active and lost runs.
    LOG_COPIES = b'=', Omitted(History);
    /// What each task's runs have used, over time.
    TASK_USAGE = 0xe6, Omitted(History);
    /// The measured power of the chips of each task's latest run.
    TASK_CHIP_POWER = 0xe7, Omitted(History);
    /// Messages that their webhooks have not accepted yet.
    WEBHOOK_OUTBOX = 0xb0, Omitted(History);
    /// The recipients of messages about each task, and what they have been sent.
    TASK_NOTIFICATIONS = 0xb1, Omitted(Large);
    /// One summary for each task, for lists.
    TASK_SUMMARIES = b'S', Omitted(Derived);
    /// What lists filter this origin's closed tasks by. Missing rows are rebuilt at the start.
    TASK_LABELS = 0x96, Omitted(Derived);
    /// Leases that this region granted as a provider.
    LEASES = b'L', Omitted(AtPeers);
    /// Idempotency keys of submissions.
    TASK_KEYS = b'K', Omitted(AtPeers);
    /// The index of tasks that have not ended.
    OPEN_TASKS = b'O', Omitted(Derived);
    /// Idempotency keys that outlive their task, by submission time.
    EXPIRING_TASK_KEYS = b'X', Omitted(Large);
    /// The negotiator's own state across restarts.
    NEGOTIATOR_STATE = b'N', Only(&[b"cordon/", b"draining", b"evicted/"], Local);
    /// The leases that were extended through the node's last stop.
    EXTENDED_LEASES = 0xa0, Omitted(Local);
    /// Tasks of other origins for which this node is a custodian.
    CUSTODIAN_TASKS = b'F', Omitted(AtPeers);
    /// Runs that ended before the one whose result counts.
    ENDED_RUNS = b'R', Omitted(History);
    /// The latest checkpoint of each task.
    TASK_CHECKPOINTS = b'j', Omitted(AtPeers);
    /// The earlier checkpoints of each task, and its retry.
    TASK_CHECKPOINT_HISTORY = b'<', Omitted(AtPeers);
    /// Where the files of tasks are copied, and how long they are kept.
    TASK_COPIES = 0xb9, Omitted(Derived);
    /// The keys and parts of the encrypted copies of inputs that no custodian has.
    SEALED_INPUTS = 0xb7;
    /// The Git commit of each task, and the numbers of its `metrics.json`.
    TASK_NOTES = 0xbe, Omitted(Derived);
    /// Up to release 0.5.0, when anybody last downloaded each artifact.
    ARTIFACT_DOWNLOADS = 0xba, Omitted(History);
    /// When each user last received the whole of an artifact.
    ARTIFACT_RECEIPTS = 0xb5, Omitted(Large);
    /// Copies of the newest of those, for the escrow.
    ESCROWED_RECEIPTS = 0x87;
    /// Arrays, and tasks that wait for other tasks.
    DEFERRED_TASKS = b'+';
    /// The kind and the quote with which each of those was admitted.
    DEFERRED_ADMISSIONS = 0xdd;
    /// The environments that this origin's projects have built or are building.
    ENVIRONMENTS = 0xdc;
    /// Peers' copies of tasks that a restore has yet to merge.
    RECOVERED_TASKS = 0x90, Omitted(Local);
    /// What the last restore has recovered.
    RESTORE_REPORT = 0x91, Omitted(Local);
    /// The projects and tasks that wait since a restore, because their rows may be out of date.
    RESTORE_HOLDS = 0xad;
    /// Tombstones of removed tasks, for custodians that were offline.
    TASK_TOMBSTONES = b'G', Omitted(AtPeers);
    /// Up to release 0.5.0, the tagged fields of tasks, events and leases. Only `node/migrate` reads them.
    ROW_EXTENSIONS = 0x80, Omitted(History);
    /// The servers that this provider keeps for the next run of each gang.
    WAITING_GANGS = 0x82, Omitted(AtPeers);
    /// The offers, acceptances and outcomes of bound runs, as their providers signed them.
    SIGNED_STATEMENTS = 0x81, Omitted(History);
    /// A custodian's shares of tasks' keys, and the keys and documents of the tasks that this provider runs.
    TASK_CIPHER_KEYS = 0x83, Omitted(AtPeers);
    /// The secret from which the keys of this region's tasks derive.
    TASK_SECRET = 0xa4;
    /// The key of this region's pseudonyms, and the user behind each.
    PSEUDONYMS = 0xa1;
    /// Limits and weights of projects and partner regions.
    QUOTAS = b'Q';
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn a_table_is_in_escrow_unless_its_declaration_says_why_not() {
        let escrowed = crate::layout::ESCROWED;
        for table in [PROJECT_SECRETS, PREPAID_ACCOUNTS, DEFERRED_TASKS, BOUGHT_BOOKINGS, PLACE_NOTES] {
            assert!(escrowed.contains(&table), "{}", name(table));
        }
        for (name, table) in ALL {
            assert_eq!(escrowed.contains(table), !matches!(escrow_of(*table), Omitted(_)), "{name}");
        }
    }

    #[test]
    fn no_two_tables_share_an_id() {
        let mut names = BTreeMap::new();
        for (name, table) in ALL {
            assert_eq!(names.insert(table.0, name), None, "{name} has the id of another table");
        }
    }
}
