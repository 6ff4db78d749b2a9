// The JSON that the broker answers and accepts below `api/`.

declare namespace Api {
  /** A 64-bit integer in decimal, which a JavaScript number would round. Times are ms since 1970. */
  type Long = string;
  type Page<Item> = { total: number; items: Item[] };

  interface Session {
    logged_in: boolean;
    user: string | null;
    mechanisms: string[];
    allow_changes: boolean;
    schema_registry: boolean;
  }
  /** What the user may do with a resource, as ACLs name it. */
  interface Rights {
    operations: string[] | null;
  }
  interface Health {
    partitions: number;
    under_replicated: number;
    offline: number;
  }
  interface Cluster extends Health, Rights {
    id: string;
    version: string;
    node: number;
    controller: number | null;
    topics: number;
    /** Whether the cluster has too many partitions to add up the sizes of all logs. */
    large: boolean;
    brokers: Broker[];
  }
  interface Broker {
    id: number;
    host: string;
    port: number;
    rack: string | null;
    fenced: boolean;
    leaders: number;
    replicas: number;
  }
  /** What `millrace doctor` finds with the user's rights. */
  interface Verdict {
    status: "healthy" | "incomplete" | "warning" | "critical" | "unknown";
    findings: Finding[];
    more_findings: number;
    unchecked: { what: string[]; why: string }[];
    brokers: { id: number; state: BrokerState }[];
    quorum: "answers" | "lost" | "unknown";
    partitions:
      (Trouble & { topics: (Trouble & { name: string })[]; has_more_topics: boolean }) | null;
    age_seconds: number;
  }
  interface Finding {
    severity: "critical" | "warning" | "note";
    check: string;
    problem: string;
    effects: string[];
    steps: { advice: string; commands: string[] }[];
  }
  type BrokerState = "online" | "down" | "unreachable" | "cut_off";
  /** Counts of partitions. `unknown` ones have a replica on a broker that is unreachable. */
  interface Trouble {
    offline: number;
    under_replicated: number;
    unknown: number;
  }

  /** Each array has one entry for each of `times`, which covers the `seconds` before that time. */
  interface Charts {
    now: Long;
    times: Long[];
    seconds: number[];
    interval_seconds: number;
    gap_seconds: number;
    uncounted_brokers: number[];
    max_topics: number;
    max_groups: number;
    flow: FlowLines | null;
    lag: LagLines;
  }
  /** Null is unknown. */
  type Values = (number | null)[];
  interface Lines {
    partial: boolean[];
    /** Whether the limits of the history have left something out. */
    limited: boolean;
  }
  /** Records and bytes are for each second. */
  interface FlowLines extends Lines {
    records_in: Values;
    records_out: Values;
    bytes_in: Values;
    bytes_out: Values;
    produce_mean_ms: Values | null;
    produce_p99_ms: Values | null;
  }
  interface LagLines extends Lines {
    records: Values;
    seconds: Values;
    /** Where `seconds` is a lower bound. */
    at_least: boolean[];
    /** How far the committed offsets advance each second. */
    committed: Values;
  }

  interface Disk {
    path: string;
    error: string | null;
    total_bytes: Long | null;
    usable_bytes: Long | null;
    log_bytes: Long | null;
    replicas: number | null;
  }
  interface Quorum {
    leader: number;
    epoch: number;
    high_watermark: Long;
    nodes: QuorumNode[];
  }
  interface QuorumNode {
    id: number;
    role: "leader" | "follower" | "observer";
    directory_id: string;
    end_offset: Long;
    lag: Long;
    last_fetch: Long | null;
    last_caught_up: Long | null;
    endpoints: string[];
  }

  interface TopicHead extends Health {
    name: string;
    internal: boolean;
    /** Also true for the topics of the schema registry and of mirrors' notes. */
    counts_as_internal: boolean;
    replication_factor: number;
  }
  interface TopicRow extends TopicHead {
    mirror_name: string | null;
    records: Long | null;
    bytes: Long | null;
    tiered_bytes: Long | null;
  }
  interface Topic extends TopicHead, Rights, Page<Partition> {
    id: string;
    mirror: Mirror | null;
  }
  interface Mirror {
    name: string;
    source: string;
    status: {
      mirror: string;
      state: string;
      problem: string;
      is_stale: boolean;
      lag_records: number;
      lag_ms: number;
      skipped: number;
      last_record_ms: number | null;
    } | null;
    progress: MirrorTopic;
  }
  type MirrorState = "copying" | "following" | "waiting" | "stopped" | "promoted" | "returned";
  /** Without Read on the mirror's notes, only `topic` is known. */
  interface MirrorTopic {
    topic: string;
    state: MirrorState | null;
    reason: string;
    is_stale: boolean;
    lag_records: Long | null;
    lag_seconds: number | null;
    /** When a process last saw a new record at the source. */
    last_record: Long | null;
  }
  interface MirrorRow {
    name: string;
    source: string | null;
    processes: number | null;
    topics: number;
    /** The topics that are not promoted. */
    mirror_topics: number;
    states: Partial<Record<MirrorState, number>>;
    lag_records: Long | null;
    lag_seconds: number | null;
  }
  interface MirrorDetails extends MirrorRow, Page<MirrorTopic> {
    /** The topics of the cluster whose settings the user may not see. */
    unchecked_topics: number;
    /** The errors of the mirror's last round. */
    problems: string[];
    inspection: Inspection | null;
    notes_error: string | null;
  }
  interface Inspection {
    age_seconds: number;
    is_outdated: boolean;
    is_partial: boolean;
    findings: { level: "obstacle" | "pending" | "warning"; problem: string; remedy: string }[];
    busy_topics: { topic: string; last_record_seconds: number }[];
  }
  interface MirrorGroup {
    group: string;
    state: string;
    lag_records: Long | null;
    offsets_age_seconds: number | null;
  }
  interface Partition {
    partition: number;
    leader: number | null;
    leader_epoch: number;
    replicas: number[];
    isr: number[];
    start: Long | null;
    end: Long | null;
    bytes: Long | null;
    /** Null also without tiered storage. */
    tiered_bytes: Long | null;
  }

  /** The offsets that emptying deletes. Both are null if the leader does not answer. */
  interface OffsetRange {
    partition: number;
    start: Long | null;
    end: Long | null;
  }
  /** The changes that can fail in some partitions only. They answer with an `Outcome`. */
  interface Job {
    id: string;
    title: string;
    automatic: boolean;
    state: "running" | "complete" | "stopped" | "cancelled";
    summary: string;
    reason: string | null;
  }
  interface Jobs {
    jobs: Job[];
    balancer: { mode: string; paused: boolean; note: string | null };
  }
  type PartialChange = "topics/empty" | "moves/cancel-all";
  interface Outcome {
    done: number;
    failed: number;
    failures: { topic: string; partition: number; reason: string }[];
  }

  interface Payload {
    format: "text" | "json" | "avro" | "protobuf" | "hex" | "integer" | "uuid" | "internal";
    text: string;
    size: number;
    truncated: boolean;
    /** The bytes in hex, if an integer or a UUID is only a guess. */
    guessed_from: string | null;
    schema_id: number | string | null;
    problem: string | null;
  }
  interface Position {
    partition: number;
    offset: Long;
  }
  interface Message extends Position {
    timestamp: Long;
    key: Payload | null;
    value: Payload | null;
    headers: { key: string; value: Payload | null }[];
    /** The JSON of each column; null if the message lacks the field. */
    fields: (string | null)[];
  }
  interface Found {
    items: Message[];
    cursor: string | null;
    scanned: number;
    remaining: Long;
    warnings: string[];
    columns: string[];
    /** The texts that the query looks for. */
    marks: string[];
  }

  interface GroupHead {
    group: string;
    state: string;
    type: string;
    topics: string[];
    lag: Long | null;
  }
  interface GroupRow extends GroupHead {
    members: number | null;
  }
  interface Group extends GroupHead, Rights, Page<Commit> {
    coordinator: number;
    assignor: string;
    member_count: number;
    members: Member[];
  }
  interface Member {
    id: string;
    instance: string | null;
    client_id: string;
    host: string;
    partitions: number;
  }
  interface Commit {
    topic: string;
    partition: number;
    committed: Long | null;
    end: Long | null;
    lag: Long | null;
    client_id: string | null;
  }
  interface Reset {
    topic: string;
    partition: number;
    current: Long | null;
    target: Long;
  }

  interface TransactionRow {
    id: string;
    state: string;
    coordinator: number;
    producer_id: Long;
    started: Long | null;
    /** Milliseconds; null unless the transaction is open. */
    age: Long | null;
    timeout: Long | null;
    partitions: number | null;
  }
  interface Transaction extends TransactionRow, Page<Share> {
    producer_epoch: number;
    advice: Advice | null;
  }
  interface Advice {
    missing: string;
    to_do: string;
    command: string | null;
  }
  /** Where read_committed consumers of a partition stop, and how many offsets lie beyond. */
  interface Stop {
    topic: string;
    partition: number;
    last_stable: Long | null;
    held: Long | null;
  }
  interface Share extends Stop {
    role: "holds" | "behind" | "no_records" | null;
    first_offset: Long | null;
  }
  interface Hold extends Stop {
    id: string | null;
    producer_id: Long;
    standing: "open" | "hanging" | "unlisted" | "unanswered";
    age: Long | null;
    advice: Advice;
  }
  interface Holds extends Page<Hold> {
    unreadable: number;
    unchecked: number;
  }

  interface Progress {
    bytes: Long | null;
    copied: Long | null;
  }
  /** The replicas of a partition before and after a move, with commas between them. */
  interface PlannedMove {
    partition: number;
    from: string;
    to: string;
    bytes: Long;
  }
  interface MovePlan {
    items: PlannedMove[];
    has_fewer_replicas: boolean;
  }
  interface Move extends Progress {
    topic: string;
    partition: number;
    from: number[];
    to: number[];
    obstacle: string | null;
  }

  interface Policy {
    name: string;
    rules: { name: string; value: string }[];
    topics: number;
    partitions: number;
    violation_count: number;
    /** The first violations. The topic is null for a rule about all topics together. */
    violations: { topic: string | null; rule: string; found: string }[];
  }

  /** A topic or a policy has the first two numbers, and a user has the last two. */
  interface UsageRow {
    name: string;
    local_bytes?: number;
    tiered_bytes?: number;
    written_bytes?: number;
    read_bytes?: number;
  }

  /** Null stands for the default. */
  type QuotaEntity = { user?: string | null; "client-id"?: string | null; ip?: string | null };
  interface Quota {
    entity: QuotaEntity;
    values: Record<string, string>;
  }

  interface Resource {
    kind: "topic" | "broker" | "group" | "logger";
    name: string;
  }
  interface Config {
    name: string;
    value: string | null;
    source: Resource["kind"] | "cluster" | "file" | "default";
    read_only: boolean;
    restriction: "no_effect" | "per_listener" | "per_broker" | null;
    type: "int" | "long" | "double" | null;
    sensitive: boolean;
    documentation: string | null;
  }
  interface Acl {
    resource_type: string;
    name: string;
    pattern: string;
    principal: string;
    host: string;
    operation: string;
    permission: string;
  }
  interface Schema {
    version: number;
    id: number;
    guid: string;
    type: "AVRO" | "PROTOBUF" | "JSON";
    text: string;
    references: { name: string; subject: string; version: number }[];
  }

  /** A reference without a version means the latest one. */
  interface NewSchema {
    subject: string;
    type: string;
    text: string;
    references: { name: string; subject: string; version?: number }[];
  }
  interface Compatibility {
    compatible: boolean;
    reasons: string[];
    warning: string | null;
    level: string;
    latest_version: number | null;
    /** The version that has this schema already. */
    same_version: number | null;
  }
  type Deletion = "soft" | "permanent";
  /** The operations are those on the topic whose ACLs the subject has, if that topic exists. */
  interface Subject extends Rights {
    versions: number[];
    /** With the soft-deleted ones. */
    all_versions: number[];
    own_level: string | null;
    default_level: string;
    topic: string | null;
  }
  interface TopicSubjects {
    key: string[];
    value: string[];
    /** Why the subjects are unknown. */
    problem: string | null;
    /** Whether values without a schema id are JSON of the latest schema. */
    plain_json?: boolean;
  }
  interface SubjectRow {
    subject: string;
    type: Schema["type"] | null;
    version: number | null;
    id: number | null;
  }

  interface User {
    user: string;
    credentials: { mechanism: string; iterations: number }[];
  }

  /** The answer of each GET. */
  interface Reads {
    session: Session;
    cluster: Cluster;
    health: Verdict;
    charts: Charts;
    disks: { items: Disk[] };
    quorum: Quorum;
    topics: Page<TopicRow>;
    topic: Topic;
    /** `held` counts the partitions in which an open transaction ends the range early. */
    "topics/empty-preview": { id: string; items: OffsetRange[]; held: number };
    messages: Found;
    groups: Page<GroupRow>;
    group: Group;
    "groups/reset-preview": { active: boolean; items: Reset[] };
    transactions: Page<TransactionRow> & { warning: string | null };
    "transactions/holds": Holds;
    transaction: Transaction;
    mirrors: Page<MirrorRow>;
    mirror: MirrorDetails;
    "mirror/groups": Page<MirrorGroup>;
    "moves/preview": MovePlan;
    moves: Page<Move> & Progress & { moving: number; cluster: Jobs | null };
    subjects: Page<SubjectRow>;
    "subjects/names": Page<string>;
    "subjects/of-topic": TopicSubjects;
    "subjects/default-level": { level: string };
    subject: Subject;
    schema: Schema;
    "schemas/messages": { items: string[] };
    policies: Page<Policy>;
    /** `gaps` says why the figures are too low. */
    usage: Page<UsageRow> & { gaps: string[]; latest_start_ms: Long };
    quotas: Page<Quota>;
    configs: { items: Config[] };
    acls: Page<Acl>;
    users: Page<User>;
  }

  /** The body of each POST. */
  interface Changes {
    login: { mechanism: string } & ({ user: string; password: string } | { token: string });
    logout: {};
    "topics/create": {
      topic: string;
      partitions?: number;
      replication_factor?: number;
      configs: Record<string, string>;
    };
    "topics/delete": { topic: string };
    "topics/empty": { topic: string; id: string; items: { partition: number; end: Long }[] };
    "topics/partitions": { topic: string; partitions: number };
    "messages/produce": {
      topic: string;
      partition?: number;
      key: string | null;
      value: string | null;
      headers: { key: string; value: string }[];
      encoding: string;
      key_subject?: string;
      key_version?: number;
      key_message?: string;
      value_subject?: string;
      value_version?: number;
      value_message?: string;
    };
    "messages/resend": Position & { topic: string; to_topic: string; to_partition?: number };
    "groups/reset": { group: string; items: Reset[] };
    "groups/delete": { group: string };
    "transactions/abort": { id: string; started: Long | null };
    "moves/start": { topic: string; items: PlannedMove[] };
    "moves/cancel": { topic: string; partition: number };
    "moves/cancel-all": {};
    "moves/cancel-job": { id: string };
    "moves/resume": {};
    "policies/set": { name: string; rules: string };
    "policies/delete": { name: string };
    "quotas/alter": { entity: QuotaEntity; changes: Record<string, string | null> };
    "configs/alter": Resource & { changes: Record<string, string | null> };
    "acls/create": Acl;
    "acls/delete": Acl;
    "users/set": { user: string; mechanism: string; password: string };
    "users/delete": { user: string; mechanism: string };
    "schemas/check": NewSchema;
    "schemas/register": NewSchema;
    "schemas/delete": { subject: string; version: number; deletion: Deletion };
    "subjects/delete": { subject: string; deletion: Deletion };
    "subjects/set-level": { subject: string; level: string | null };
    "subjects/set-default-level": { level: string };
  }

  /** The answers of the POSTs about schemas. */
  interface Answers {
    "schemas/check": Compatibility;
    "schemas/register": { version: number; id: number };
  }
}
