//! Every public path of release 0.1.0 can still be imported. The compiler does the checking; do not remove a line.

#![allow(unused_imports, deprecated, reason = "the imports are the test")]

#[rustfmt::skip]
mod cpi_paths {
    const _: () = { use cpi::crockford::{ALPHABET, Text26, value, encode_128, decode_128}; };
    const _: () = { use cpi::dictionary::{Chip, City, Code, Entry, Industry, PlatformNames, Dictionary,
        LoadDictionaryError, ReleaseDocument, ResourceName, Table}; };
    const _: () = { use cpi::filter::{FilterError, FieldKind, FilterField, NumberKind, Hint, FILTER_BYTES_MAX,
        FILTER_CLAUSES_MAX, FILTER_DEPTH_MAX, FILTER_LIST_MAX, FieldSource, IdentifierSource, StatusSource, Value,
        GRAMMAR, Filter}; };
    const _: () = { use cpi::identifier::{Amount, Capacity, Unit, BINARY_BYTES_MAX, BinaryError, ChipQuantity,
        CpiFields, PathFields, Cpi, CpiPath, CpiError, CpiErrorKind, Extension, CpiField, TEXT_BYTES_MAX, NewerCpi,
        Relayed, check_enterprise}; };
    const _: () = { use cpi::identifier::extension::{PARTITION, REVISION, Extension}; };
    const _: () = { use cpi::ids::{ParseIdError, MemberId, RegionName, Epoch, Fence, ContentDigest, TaskId, OfferId,
        LeaseId, PlanId, StableKey}; };
    const _: () = { use cpi::measures::{Precision, Measures, CapacityCheck, check_capacity}; };
    const _: () = { use cpi::reason::{Fault, Reason, ReasonCode}; };
    const _: () = { use cpi::residency::{PROVINCES, province, is_area, CLASSIFICATION_SHAPE, is_classification, admits,
        narrowed, cleared}; };
    const _: () = { use cpi::resolve::{Attributes, Capabilities, ChipAttributes, Description, Endpoint, Enterprise,
        EnterpriseKind, Named, Scope, ServerAttributes, StatedCapacity, Status, resolve, describe, describe_keyed,
        schema, declares_in}; };
    const _: () = { use cpi::resource::{GIB, Quantity, ComputeClass, ChipKind, ServerClass, ChipModel, Firmness,
        VolumePlace, PriceList, PoolSpec, ClassStatus, RegionPlace}; };
    const _: () = { use cpi::task::{DOCUMENT_BYTES_MAX, Format, TaskDocumentError, parse_document, ARGUMENT_BYTES_MAX,
        FILES_MAX, FieldError, MEMORY_BYTES_MIN, PATH_BYTES_MAX, RANKS_MAX, VARIANTS_MAX, VOLUMES_MAX, is_run_path,
        is_volume_name, validate, TaskSpec, Resources, schema, ChipRequest, Variant, Placement, Affinity, InputFile,
        OutputFile, ScratchVolume, Budget, Objective, Retry, Durability, OnPartition}; };
    const _: () = { use cpi::units::{ByteSize, ComputeAmount, CpuAmount, DurationText, ParseAmountError}; };
}

#[rustfmt::skip]
mod consensus_paths {
    const _: () = { use consensus::codec::{FRAME_BYTES_MAX, CodecError, encode, decode, decode_head, bytes}; };
    const _: () = { use consensus::custody::{Action, Found, Input, CustodyConfig, Durability, Custodian, CustodyStats,
        BindError, CancelError, EndError, PromiseError, FRAME_BYTES_MAX, OpenFrameError, open_frame, seal_frames, Claim,
        Message, Write, Quorum, durability_of, Binding, CancelMark, CustodyRecord, EndMark, CUSTODIANS, Seat, complete,
        place}; };
    const _: () = { use consensus::envelope::{BODY_BYTES_MAX, ENVELOPE_BYTES_MAX, StatementKind, Federation, Envelope,
        OpenError}; };
    const _: () = { use consensus::membership::{Candidate, PEERS_MAX, choose_peers, VoteAnswer, VoteQuestion, KeptVote,
        MotionView, VoteAction, VoteId, VoteRefused, VoteTable, VoteTaken, now_for_votes}; };
    const _: () = { use consensus::negotiation::{Action, PersistId, RunOrder, in_words, ChipSet, Seat, Seats, Flaw,
        NegotiationConfig, ProviderPolicy, Weights, long_contents, Counter, Line, ROUNDS_MAX, Side, Answer, Clause,
        Decision, Ranked, Refused, Terms, ClassDigest, DIGEST_BODY_BYTES_MAX, DIGEST_BYTES_MAX, Digest, IDENTIFIERS_MAX,
        PoolDigest, Directory, Actor, DETAIL_CHARS_MAX, EventKind, TaskEvent, TaskState, External, Scores,
        FRAME_BYTES_MAX, OpenFrameError, Opened, StatementBatch, open_frame, seal_frames, Input, PlanRequest, RunNotice,
        Submission, Accepted, Adopt, Ask, AskMode, Attempt, Award, CURRENCY_BYTES_MAX, ClassUpdate, Decline, Ended,
        Limits, Message, MessageClass, Offer, Progress, Renew, Renewed, ChipNeed, DOCUMENT_BYTES_MAX, Need,
        VARIANTS_MAX, VariantNeed, Wishes, Negotiator, OriginStats, EndedRun, FileRef, RunOutcome, DigestPace,
        Experience, Learned, Choice, PlanResult, PlannedOffer, OwnPool, ProviderStats, Signal, Question, QueuePlace,
        Ranking, rank, LeasePhase, LeaseRecord, Record, Restored, RestoredTask, RunGrant, TaskRecord,
        UnreadableTaskError, Region, BestPlace, SHAPES_MAX, Shape, ShapeDigest, CARBON_G_PER_KWH, CHIP_W, CORE_W, Site,
        Stay, Target, Expected, verdict}; };
    const _: () = { use consensus::operation::{Action, Input, OperationConfig, Operations, QuestionId, OperationPhase,
        OperationRecord, Sight, SightState, Verb}; };
    const _: () = { use consensus::raft::{Beacon, Proof, Gather, RegistryHandle, Moment, RESTORED, RecoverError,
        Recovered, recover, StartError, RegistryOptions, Committed, Freshness, ProposeError, ReadError, RefusalWatch,
        RegistryStatus, Role, SnapshotError, TimerFloor, RaftClass, RaftTransport, TransportError}; };
    const _: () = { use consensus::registry::{Admission, Command, Entry, EntryBody, IdentifierChange, NewerRegistration,
        Registration, Statement, Genesis, IdentifierRecord, IdentifierState, KeySpan, MemberRecord, Standing, Motion,
        SignedVote, Tally, Vote, FederationPolicy, Page, RegionNames, RegistryReader, SearchQuery, Statistic,
        StatisticsDimension, ChangeOutcome, ItemOutcome, Refusal, Response, Recovery, RegistryState, Settled, Summary};
        };
    const _: () = { use consensus::registry::command::{RING_VERSION_MAX, ENTERPRISES_FROM, COMMAND_BYTES_MAX,
        REGISTRATIONS_MAX, RELEASE_CHUNK_BYTES_MAX, Admission, JoinRequest, MemberUpdate, NewKey, Registration,
        NewerRegistration, IdentifierChange, Command, Statement, StatementError, Entry, EntryBody, genesis_entry,
        statement_entry}; };
    const _: () = { use consensus::registry::genesis::{FOUNDER_RAFT_ID, Genesis}; };
    const _: () = { use consensus::registry::identifier::{IdentifierState, IdentifierRecord}; };
    const _: () = { use consensus::registry::keys::{SUMMARY, POLICY, RAFT, MEMBERS, SIGNERS, TRANSPORTS, REGIONS,
        NONCES, WINDOWS, OUTCOMES, IDENTIFIERS, HISTORY, INDEX, STATISTICS, RELEASES, CHUNKS, RECOVERIES, join, member,
        identifier, revision, outcome}; };
    const _: () = { use consensus::registry::kv::{KvRead, KvWrite, MemoryKv, Overlay, prefix_end}; };
    const _: () = { use consensus::registry::member::{KEY_OVERLAP_MS, KEYS_MAX, ADDRESSES_MAX, ENTERPRISES_MAX,
        Standing, KeySpan, MemberRecord}; };
    const _: () = { use consensus::registry::motion::{MOTION_ENTERPRISES_MAX, REASON_CHARS_MAX, VOTES_MAX,
        VOTE_BYTES_MAX, VOTE_LIFETIME_MS, Motion, Vote, SignedVote, VoteError, Tally}; };
    const _: () = { use consensus::registry::pending::{Change, Claim, ClaimRefused, claims_of, refused_claims,
        REPAIR_BYTES_MAX, RepairAnswer, RepairQuestion, RepairItem, StatementId, Kept, PendingAction, PendingLimits,
        PendingTable, PendingView, Taken}; };
    const _: () = { use consensus::registry::policy::{FederationPolicy}; };
    const _: () = { use consensus::registry::read::{SCANNED_MAX, PAGE_MAX, RegistryReader, RegionNames, SearchQuery,
        Page, StatisticsDimension, Statistic, normal_prefix}; };
    const _: () = { use consensus::registry::response::{Refusal, ItemOutcome, ChangeOutcome, Response}; };
    const _: () = { use consensus::store::{StoreError, LogDb, LogMark, RecordBatch, Records, Table, Checkpoint,
        CheckpointFile, StateDb, StateReader}; };
    const _: () = { use consensus::time::{Monotonic, Timestamp, Now}; };
}

#[rustfmt::skip]
mod adapters_paths {
    const _: () = { use adapters::conformance::{drives, Pace, Behaviour, Program, Options, CaseResult, Staged,
        Disturbances, run, run_first, run_disturbed, run_paced}; };
    const _: () = { use adapters::conformance::programs::{shell, played}; };
    const _: () = { use adapters::conformance::results::{RESULTS_FORMAT, EXCEPTIONS_MAX, BackendResults, CaseRecord,
        Exceptions, Exception, ResultsError, complaints, into_page}; };
    const _: () = { use adapters::contract::{RunKey, RunRequest, RunInput, RunOutput, RunVolume, RunState, RunEnd,
        OutputFound, Usage, RunStatus, RunEvent, LogStream, LogChunk, AdapterDescription, AdapterHealth, AdapterError,
        Adapter}; };
    const _: () = { use adapters::fake::{FakeAdapter, FakeBackend, FakeScript, Lie, SCRIPT_VARIABLE}; };
    const _: () = { use adapters::host::{Authority, AuthorityError, NODE_NAME, NewPass, PASS_DAYS_MAX, Pass, ImageSpec,
        Launch, Limits, PluginSpec, ProgramSpec, Timing, Versions, is_name, FoundPlugin, discover, DoorView,
        OpenDoorError, ContainersConfig, AddPluginError, HostConfig, PLUGINS_MAX, PluginHost, UnknownPlugin,
        NOT_STARTED, PluginAdapter, SwapError, InstanceView, PluginState, PluginView}; };
    const _: () = { use adapters::kubernetes::{KubernetesAdapter, KubernetesBackend}; };
    const _: () = { use adapters::local::{LocalAdapter, OpenLocalError, LocalBackend, LocalConfig, UidRange}; };
    const _: () = { use adapters::local::supervisor::{main}; };
    const _: () = { use adapters::openstack::{OpenStackBackend}; };
    const _: () = { use adapters::plugin::{credential, owner, Dial, serve_dialled, main, main_with, serve,
        ServePluginError, service, Backend}; };
    const _: () = { use adapters::resources::{Capabilities, Server, Partition, Volume, InventoryEvent, ReserveRequest,
        Reservation, ResourceTag, ProvisionRequest, VolumeNeed, Resource, ResourceState, PowerAction}; };
    const _: () = { use adapters::rest::{RestBackend}; };
    const _: () = { use adapters::rules::{BookProblem, RuleBook, Explanation, Rules, Step, ConvertError, Direction,
        LoadRulesError}; };
    const _: () = { use adapters::runner::{key_of, name_of, DeskConfig, DeskError, DeskTls, RunDesk, proto,
        RUN_PROTOCOL, PIECE_BYTES_MAX, MESSAGE_BYTES_MAX, URL_VARIABLE, TOKEN_VARIABLE, CA_VARIABLE, RUN_VARIABLE,
        DIR_VARIABLE, RANK_VARIABLE, GATHER_MS, VOLUMES_VARIABLE, DeskTicket}; };
    const _: () = { use adapters::runner::desk::{DeskView, RunDesk}; };
    const _: () = { use adapters::runner::program::{main}; };
    const _: () = { use adapters::sdk::{Language, WriteSkeletonError, write}; };
    const _: () = { use adapters::slurm::{SlurmAdapter, SlurmBackend, SlurmConfig}; };
    const _: () = { use adapters::testkit::cloud::{Fault, PlayedHost, State, PlayedCloud}; };
    const _: () = { use adapters::testkit::pod_runner::{HOST_IMAGE, PodRunnerConfig, NodeSpec, run}; };
    const _: () = { use adapters::vault::{forbid_core_files, OpenVaultError, SECRET_BYTES_MAX, Vault, WriteVaultError,
        is_name, Secret}; };
    const _: () = { use adapters::vmware::{VmwareBackend}; };
    const _: () = { use adapters::wire::{fault_of, status_of, proto, PROTOCOL_MAX, PROTOCOL_MIN, PROTOCOL_MACHINES,
        MESSAGE_BYTES_MAX, LOG_CHUNK_BYTES_MAX, TEXT_BYTES_MAX, ITEMS_MAX, CREDENTIALS_HEADER, SOCKET_VARIABLE, agree,
        WireError}; };
}

#[rustfmt::skip]
mod node_paths {
    const _: () = { use node::app::{Ended, DataFolder, FolderError, start_tracing, Node, run}; };
    const _: () = { use node::cli::{Client, Extra, StreamEvent, encode, CliError, Exit, Target, Wanted, find, Column,
        Format, Kind, Output, Cli, Global, Context, main, run, ListArgs, read_text, confirm}; };
    const _: () = { use node::config::{AdaptersConfig, ContainersSection, DeskSection, FakeConfig, HostSection,
        Isolation, LocalConfig, PluginSection, RemoteSection, ConfigError, ConfigProblem, ConfigInput, ConfigLoader,
        LoadedConfig, AwardMode, NegotiationSection, ScorerSection, WeightsSection, Detail, print, KeyDoc, Section,
        ArtifactsConfig, DataConfig, HttpConfig, LogConfig, LogFormat, MeshConfig, NodeSection, RegionConfig,
        RegistryConfig, NodeConfig}; };
    const _: () = { use node::drivers::backends::{Platform, Plugins, PluginsError, RegisterError, PluginRows,
        PluginRowsError, Registration, Swapped, Backends}; };
    const _: () = { use node::drivers::custody::{idempotency_row, TaskRecordsError, Summary, Repeated, TaskRecords}; };
    const _: () = { use node::drivers::custody_copies::{COPIED_BYTES_MAX, Copies, inputs_to_copy}; };
    const _: () = { use node::drivers::custody_frames::{CustodyFrames}; };
    const _: () = { use node::drivers::digests::{DigestParts, IdentifierLookup, News, start, DigestGate, Judgement,
        Received, gate}; };
    const _: () = { use node::drivers::gossip::{GossipDoor}; };
    const _: () = { use node::drivers::members::{KnownMember, KnownMembers}; };
    const _: () = { use node::drivers::motions::{MotionDesk, MotionError, MotionOutcome, MotionParts, Standings,
        kept_votes, VoteRepair}; };
    const _: () = { use node::drivers::negotiation::{BoardTask, TaskBoard, CancelError, HandleError, SubmitError, plant,
        NegotiationHandle, Inbox, Queues, inbox, PeerSender, NegotiationParts, start, NoResults, ResultFetcher, Scorer,
        ExpectedStart, NegotiationGauges, PoolState, ProviderRun, QueueState}; };
    const _: () = { use node::drivers::operations::{TOKEN_BYTES_MIN, BeginError, OperationHandle, OperationParts, start,
        OperationRows, OperationRowsError, Notify, SIGNATURE_HEADER, TIMESTAMP_HEADER, sign, reservation_key}; };
    const _: () = { use node::drivers::pending::{PendingDesk, PendingParts, RepairDesk}; };
    const _: () = { use node::drivers::placement::{StartPlacementError, PlacementParts, Placement, negotiation_config};
        };
    const _: () = { use node::drivers::pool_watch::{PoolWatch, DiskReady, PlacementReady}; };
    const _: () = { use node::drivers::raft::{RegistryTopic, MeshTransport, RegistryFrames}; };
    const _: () = { use node::drivers::recovery::{EpochNews, tell, resend}; };
    const _: () = { use node::drivers::refused::{RefusedClaim, RefusedClaims}; };
    const _: () = { use node::drivers::registry::{LiveRegistry}; };
    const _: () = { use node::drivers::ring_version::{raise}; };
    const _: () = { use node::drivers::roster::{Members, follow}; };
    const _: () = { use node::drivers::run_channel::{RunLease, RunCommand, RunReport, RunReportState}; };
    const _: () = { use node::drivers::runs::{ExecutorParts, RunExecutor, RunSight, RunTable}; };
    const _: () = { use node::http::{document, OPEN_PATHS, NodeFile, Published, LIMIT_DEFAULT, LIMIT_MAX, Page,
        PageRequest, ApiError, Code, FieldError, Problem, Decoded, Encoded, HttpServer, ServeError, serve, AppState,
        Check, ReadinessCheck, Services, Readiness, Version, router}; };
    const _: () = { use node::http::adapter_glue::{Adapters}; };
    const _: () = { use node::http::auth::{OPERATOR, ApiKeyError, ApiKey, read_key}; };
    const _: () = { use node::http::glue::{Artifacts, Dictionaries, RegistryDoor}; };
    const _: () = { use node::http::operation_glue::{OperationsDoor}; };
    const _: () = { use node::http::ports::{Selector, Search, Written, IdentifierPort, DictionaryPort, RegistryPort,
        MemberPort, ArtifactPort, PoolPort, AdapterPort, OperationPort, TaskPort}; };
    const _: () = { use node::http::task_glue::{Tasks}; };
    const _: () = { use node::identity::{Identity, IdentityError, Signer, SignerError}; };
    const _: () = { use node::join::{AdmissionDesk, AdmissionRegistry, PendingJoin, Approvals, ApproveError, InitError,
        InvitationError, InviteError, JoinError, MembershipError, Founding, found, Invitation, JoinProgress, Joiner,
        join, Membership, RosterSeed}; };
    const _: () = { use node::lab::{found, join, Keep, LabCommand, UpArgs, up}; };
    const _: () = { use node::lab::check::{BATCH_DIGEST, LOGITS_DIGEST, check_digest, check_model, check_solution,
        CheckError, Verdict, check_and_trip}; };
    const _: () = { use node::lab::process::{NodeProcess, Shell, RingLock}; };
    const _: () = { use node::lab::ring::{RingSpec, RegionSpec, LinkSpec, JobSpec, JobTask}; };
    const _: () = { use node::mesh::{BulkStream, ClassLimits, StreamClass, MeshConfig, MeshSettings, MeshError,
        StartMeshError, MeshHandle, BulkHandler, FrameHandler, GossipHandler, GossipVerdict, Handlers, JoinHandler,
        JoinPeer, Late, AskError, ask, PeerEvent, PeerView, RosterEntry, peer_name, ClassCounters, MeshStats, Topic,
        Mesh}; };
    const _: () = { use node::metrics::{RouteCode, State, OutcomeReason, Outcome, Cause, RefusedReason, Source,
        CapacityKind, RunOrigin, Direction, AdapterBackend, Metrics}; };
    const _: () = { use node::recovery::{Draft, finish, is_resent, replaced, set_resent, RecoveryError, FoundAnew,
        found_anew, Restored, restore}; };
    const _: () = { use node::relay::{LineSettings, Route, RelayError, Relay}; };
    const _: () = { use node::services::adapter_tests::{AdapterTests}; };
    const _: () = { use node::services::adapter_views::{AdapterView, AdapterDetail, PluginDetail, PluginProcess,
        AdapterLog, RegisterPlugin, SwapPlugin, TestPlugin, AdapterTestView, CaseView}; };
    const _: () = { use node::services::artifacts::{Retention, Content, Stored, OpenStoreError, PutError,
        ArtifactFetcher, ByteStream, FetchError, StreamOpener, PinOwner, Pins, TIMED_BYTES_MIN, Transfer,
        is_artifact_header, ArtifactServer, ArtifactStore, StoreStats}; };
    const _: () = { use node::services::audit::{AuditRecord, AuditLog, AuditWriter}; };
    const _: () = { use node::services::dictionary::{PublishError, DictionaryService}; };
    const _: () = { use node::services::disk::{DiskFullError, DiskRoom}; };
    const _: () = { use node::services::identifier_views::{FreshnessView, IdentifierView, RefusedClaimView,
        PendingClaimView, ResolvedView, description_schema, RevisionView, StatisticsRow, RegistryStatusView,
        ReleaseView}; };
    const _: () = { use node::services::identifiers::{IdentifierError, Receipt, Registered, WrittenIdentifier,
        FindIdentifiers, StatusSource, IdentifierService}; };
    const _: () = { use node::services::logs::{WAIT_MS_MAX, ReadLogError, LogService}; };
    const _: () = { use node::services::member_views::{MemberView, MotionView, PolicyMotionView, RecoveryView,
        ApproveRequest, EnterprisesRequest, ApprovalsView, PolicyView, PolicyRequest, InviteRequest, InvitationView}; };
    const _: () = { use node::services::members::{MemberService, ring}; };
    const _: () = { use node::services::operation_views::{BeginOperation, VolumeRequest, Webhook, OperationView,
        MachineView}; };
    const _: () = { use node::services::plans::{terms_view, refusal_view, clause_counts, plan_view}; };
    const _: () = { use node::services::platform_views::{ServerView, PartitionView, VolumeView}; };
    const _: () = { use node::services::pool_views::{QuantityView, PoolSignal, ClassView, PoolView, RunView,
        InventoryView}; };
    const _: () = { use node::services::pools::{PoolError, PoolService}; };
    const _: () = { use node::services::registry::{RegistryError, Outcome, Registry, rfc3339}; };
    const _: () = { use node::services::task_arrivals::{Arrivals}; };
    const _: () = { use node::services::task_audit::{DatumPlacesView}; };
    const _: () = { use node::services::task_data::{TaskData}; };
    const _: () = { use node::services::task_metrics::{watch}; };
    const _: () = { use node::services::task_places::{TaskPlace, ResidencyRecord, PlacesView}; };
    const _: () = { use node::services::task_regions::{named_regions, counts, known_regions, check_regions}; };
    const _: () = { use node::services::task_retention::{TaskRetention, SweepError, Swept, keep_swept, sweep}; };
    const _: () = { use node::services::task_views::{OfferView, PlanView, AttemptView, CandidateView, ClauseCount,
        ExplainView, FilterClauseCount, LearnedView, ProposalView, QueueView, RefusalView, TermsView, ReasonView,
        PlaceView, UsageView, CarbonView, ArtifactView, RunView, TaskView, TaskPage, TaskQuery, EventView, Submitted,
        LogPiece}; };
    const _: () = { use node::services::tasks::{TaskError, TaskParts, TaskService, key_for_origin}; };
    const _: () = { use node::trace::{TraceId}; };
}

#[rustfmt::skip]
mod netsim_paths {
    const _: () = { use netsim::{Scenario, World}; };
    const _: () = { use netsim::architectures::{Architectures}; };
    const _: () = { use netsim::bench::{Bench, interval, in_words}; };
    const _: () = { use netsim::bench::decision::{USUAL_PER_SECOND, Ask, experiment, run}; };
    const _: () = { use netsim::bench::failover::{once, run}; };
    const _: () = { use netsim::bench::federation::{Wide, china, world, world_lines, drawn, servers, unlike_servers,
        tasks}; };
    const _: () = { use netsim::bench::global::{Shape, Server, Rule, place}; };
    const _: () = { use netsim::bench::learned::{run}; };
    const _: () = { use netsim::bench::openb::{Ask, run}; };
    const _: () = { use netsim::bench::queue::{Ask, run}; };
    const _: () = { use netsim::bench::scale::{Ask, run}; };
    const _: () = { use netsim::bug::{Bug}; };
    const _: () = { use netsim::capacity::{Capacity, Totals}; };
    const _: () = { use netsim::catalogue::{What, Act, Scenario, all, find}; };
    const _: () = { use netsim::cli::{Cli, run}; };
    const _: () = { use netsim::convert::{CNY_PER_USD, Convert, ConvertError, TASK_HEADER}; };
    const _: () = { use netsim::disk::{Disk}; };
    const _: () = { use netsim::evaluate::{EvaluateArgs, summary, side_by_side, table}; };
    const _: () = { use netsim::executor::{RunPhase, Run, Runs}; };
    const _: () = { use netsim::experiment::{Weather, Experiment, chip_kind}; };
    const _: () = { use netsim::html::{page}; };
    const _: () = { use netsim::input::{Pairs, read_pairs, Access, ServerRow, Spread, read_servers, spread_servers,
        Site, read_sites, InputError, Row, Table, TaskRow, read_tasks, default_policy, read_policy}; };
    const _: () = { use netsim::invariants::{Fact, Invariant, Invariants}; };
    const _: () = { use netsim::metrics::{TaskFacts, Sample, Metrics}; };
    const _: () = { use netsim::mishaps::{NAMED_MIN, Mishap, all, report}; };
    const _: () = { use netsim::node::{UNSYNCED_MAX, BACKLOG_MAX, Clock, Manners, Node}; };
    const _: () = { use netsim::oracle::{has_room}; };
    const _: () = { use netsim::regions::{RegionFigures}; };
    const _: () = { use netsim::registry::{live}; };
    const _: () = { use netsim::report::{Distribution, Tasks, Bar, SizePoint, Report}; };
    const _: () = { use netsim::scenario::{Scenario, Report, live}; };
    const _: () = { use netsim::story::{Lived, StoryError, live_named, live, live_under}; };
    const _: () = { use netsim::testing::{place, pool, world, task, gpu_task, task_id, submission, plan_request}; };
    const _: () = { use netsim::told_starts::{ToldStarts}; };
    const _: () = { use netsim::trace::{Detail, Step, Trace, number, name_of}; };
    const _: () = { use netsim::wan::{Wan}; };
    const _: () = { use netsim::world::{Job, World}; };
}
