// The parts of the API's responses that the dashboard reads. `/v1/openapi.json` describes them in full.

/** A user's JSON as unparsed text, exactly as the API returned it. */
type RawJson = string;

interface ClusterStatus {
  cluster: string | null;
  name: string | null;
  leader: number | null;
  term: number;
  joint: boolean;
  controls: boolean;
  members: Member[];
}

interface Member {
  server: number;
  address: string;
  kind: string;
  zone: string | null;
  next: string | null;
  status: ServerStatus | null;
  error: string | null;
}

interface ServerStatus {
  age_ms: number;
  role: string;
  term: number;
  ready: boolean;
  full: boolean;
  notice: string;
  version: string | null;
  lag: number | null;
  commit_index: number;
  sessions: number;
  counters: { commands_applied: number; queries_answered: number };
  gauges: Record<string, number>;
}

interface Probe {
  read_micros: number;
  manages: boolean;
  folders?: string[];
}

interface DoctorReport {
  findings: { severity: string; subject: string; problem: string; remedy: string }[];
}

interface DevServers {
  servers: { server: number | null; condition: string }[];
}

interface Resource {
  path: string;
  kind: string;
  entries: number;
  bytes: number;
  stopped: boolean;
}

interface Client {
  name: string | null;
  address: string | null;
  reported: Record<"program" | "host" | "pid" | "version" | "label", string | number | null> | null;
}

interface Participant {
  path: string;
  kind: string;
  role: string;
  detail: string;
  token: number | null;
  token_text?: string | null;
  revoked: boolean;
  duration_ms: number | null;
  duration_is_lower_bound: boolean;
  session: number;
  client: Client;
}

interface ParticipantPage {
  participants: Participant[];
  total: number;
}

interface Session {
  session: number;
  client: Client;
  age_ms: number | null;
  age_is_lower_bound: boolean;
  timeout_ms: number;
  silence_ms: number | null;
  ending: boolean;
  commands: number;
  requests_per_second: number;
  own: boolean;
}

interface EntryPage {
  entries: { key: RawJson; value: RawJson; version: RawJson; is_lossy?: boolean }[];
  next: string | null;
}

interface Task {
  id: RawJson;
  id_text: string;
  state: string;
  attempts: number;
  errors: { attempt: number; age_ms: number; text: string }[];
  key: string | null;
  group: string | null;
  priority: number;
  headers: Record<string, string>;
  unreadable: boolean;
  aborted: boolean;
  age_ms: number | null;
  delay_ms: number;
  running_ms: number | null;
  data: RawJson;
}

interface TaskStatus {
  state: string | null;
  outcome: string;
  attempts: number;
  progress?: RawJson;
  result?: RawJson;
  no_result?: string;
  undo: { done: boolean; attempts: number; error: string | null } | null;
}

interface TaskStep {
  name: string;
  key: string;
  sleep: boolean;
  finished: boolean;
  output?: RawJson;
}

interface TaskGroup {
  name: string;
  running: number;
  waiting: number;
}

interface TaskCounts
  extends Record<"due" | "delayed" | "unreadable" | "in_hand" | "dead" | "longest_wait_ms", number> {
  paused: boolean;
  resumes_in_ms: number | null;
}

interface QueueSummary {
  path: string;
  tasks: number;
  counts: TaskCounts | null;
}

interface TaskSchedule {
  name: string;
  times: string;
  last_tick_ms: number | null;
  next_tick_ms?: number | null;
}

interface JournalStatus {
  retention: { max_age_ms: number; max_bytes: number; when_full: string };
  items: number;
  bytes: number;
  readers: JournalReader[];
}

interface JournalReader {
  name: string;
  position: string;
  lag: number;
  lag_ms: number;
  has_missed: boolean;
}

interface JournalItem {
  position: string;
  age_ms: number;
  value: RawJson;
}

interface GroupMember {
  id: string;
  is_alive: boolean;
  data: RawJson;
}

interface ShardMember {
  name: string;
  state: string;
  grace_left_ms: number | null;
  assigned: number;
  owned: number;
  stopping: number;
  suspension: string | null;
  data: RawJson;
}

interface ShardStatus {
  shards: number;
  owned: number;
  resizing: boolean;
  members: ShardMember[];
  unowned: { shard: string | number }[];
}
