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
    log_bytes: Long;
    replicas: number;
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
    replication_factor: number;
  }
  interface TopicRow extends TopicHead {
    records: Long | null;
    bytes: Long | null;
  }
  interface Topic extends TopicHead, Rights, Page<Partition> {
    id: string;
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
  }

  interface Payload {
    format: "text" | "json" | "avro" | "protobuf" | "hex";
    text: string;
    size: number;
    truncated: boolean;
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
  }
  interface Found {
    items: Message[];
    cursor: string | null;
    scanned: number;
    remaining: Long;
    warnings: string[];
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

  interface Resource {
    kind: "topic" | "broker" | "group" | "logger";
    name: string;
  }
  interface Config {
    name: string;
    value: string | null;
    source: Resource["kind"] | "cluster" | "file" | "default";
    read_only: boolean;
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
    messages: Found;
    groups: Page<GroupRow>;
    group: Group;
    "groups/reset-preview": { active: boolean; items: Reset[] };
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
    "topics/partitions": { topic: string; partitions: number };
    "messages/produce": {
      topic: string;
      partition?: number;
      key: string | null;
      value: string | null;
      headers: { key: string; value: string }[];
      encoding: string;
    };
    "groups/reset": { group: string; items: Reset[] };
    "groups/delete": { group: string };
    "configs/alter": Resource & { changes: Record<string, string | null> };
    "acls/create": Acl;
    "acls/delete": Acl;
    "users/set": { user: string; mechanism: string; password: string };
    "users/delete": { user: string; mechanism: string };
  }
}
