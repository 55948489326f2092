// The parts of the API's documents that the panel reads. The crate waifud-api defines them. Times are RFC 3339, sizes bytes.

type Labels = Record<string, string>;

interface Problem {
  detail: string;
  code: string;
  status?: number;
  remedy?: string;
  request_id?: string;
  errors?: { field: string; message: string }[];
  nodes?: { node: string; reason: string }[];
}

interface Session {
  name: string;
  role: string;
  scope?: Labels;
  cookie: boolean;
  expires_at?: string;
}

interface VmStatus {
  state: string;
  since?: string;
  pending?: boolean;
  waits?: string[];
  changes?: { field: string; now: string; wanted: string; why: string }[];
  fetching?: { done: number; total: number };
  doing?: string;
  held?: string;
  restarts?: number;
  unseen?: boolean;
  cloud_init_done?: boolean;
  cpu_percent?: number;
  memory_used?: number;
  silent?: { since?: string };
  last_error?: { message: string };
}

interface Vm {
  id: string;
  name: string;
  node: string;
  status: VmStatus;
  desired: string;
  phase: string;
  cpus?: number;
  memory?: number;
  memory_max?: number;
  disk?: number;
  disks: Record<string, number>;
  pool?: string;
  disk_pools?: Record<string, string>;
  template: { name: string; version: string };
  cd?: { name: string };
  ip?: string;
  mac?: string;
  macs?: string;
  bridges: string[];
  labels: Labels;
  description?: string;
  protected?: boolean;
  autostart?: boolean;
  restart?: string;
  firmware?: string;
  cpu_model?: string;
  machine?: string;
  generation: number;
  created_at?: string;
}

interface Pool {
  name: string;
  kind: string;
  health: string;
  capacity: number;
  allocated: number;
  size?: number;
  free?: number;
}

interface Resources {
  cpus?: number;
  memory?: number;
  disk?: number;
}

interface ClusterNode {
  name: string;
  address: string;
  panel?: string;
  alive: boolean;
  since?: string;
  cordoned: boolean;
  role: string;
  capacity: Resources;
  reserved: Resources;
  used?: { cpu?: number; memory?: number };
  threads?: number;
  vms: number;
  subnet?: string;
  kvm?: boolean;
  arch?: string;
  cpu_model?: string;
  machine?: string;
  bridges: string[];
  pools: Pool[];
  labels: Labels;
  version?: string;
  needs_version?: string;
  joined_at?: string;
}

interface Cluster {
  answered_by: string;
  quorum: boolean;
  ca?: string;
  advice?: { code: string; message: string; remedy?: string }[];
}

interface Check {
  check: string;
  topic?: string;
  verdict: string;
  seen: string;
  means?: string;
  remedy?: string;
}

interface NodeReport {
  node: string;
  findings: Check[];
}

interface Task {
  id: string;
  kind: string;
  object: string;
  detail?: string;
  node: string;
  started_at: string;
  started_by?: string;
  done?: number;
  total?: number;
}

interface TemplateVersion {
  version: string;
  size: number;
  virtual_size: number;
  format: string;
  nodes?: string[];
  vms: number;
  added_at: string;
  warnings?: string[];
}

interface Template {
  name: string;
  versions: TemplateVersion[];
  upstream?: string;
  keep?: number;
  manual_refresh?: boolean;
}

interface CatalogEntry {
  name: string;
  title: string;
  usable: boolean;
  arch?: string;
  least_disk?: number;
}

interface Actor {
  kind: string;
  node?: string;
  uid?: number;
  id?: string;
}

interface Effect {
  subject: { kind: string; name?: string; id?: string };
  kind: string;
  changes?: { field: string; old?: string; new?: string }[];
}

interface ClusterEvent extends Effect {
  id: string;
  at: string;
  actor: Actor;
}

interface ObjectHistory {
  objects: { events: ClusterEvent[] }[];
  more?: string;
}

interface AuditEntry {
  index: number;
  at: string;
  actor: Actor;
  token?: string;
  command: string;
  effects?: Effect[];
}

interface Snapshot {
  name: string;
  created_at: string;
  kind: string;
  live: boolean;
  frozen: boolean;
  complete: boolean;
  /** The root disk has no name. */
  disks: { name?: string }[];
}

interface Schedule {
  vm?: string;
  labels?: Labels;
  every?: string;
  keep?: string;
}

interface Sample {
  at: string;
  cpu?: number;
  memory?: number;
  disk_read?: number;
  disk_write?: number;
  net_in?: number;
  net_out?: number;
}

interface CloudInit {
  user_data?: string | { base64: string };
  ssh_keys?: string[];
}

interface Placement {
  node: string;
  reason: string;
  rejected?: { node: string; reason: string }[];
}

interface Net {
  cidr: string;
  peers_subnet?: string;
  domain: string;
  nodes: { node: string; subnet: string; gateway: string; address: string; mesh?: { key: string; endpoint: string } }[];
}

interface NetPeer {
  name: string;
  key: string;
  ip: string;
  created_at: string;
}

interface ApiToken {
  id: string;
  description?: string;
  role: string;
  scope?: Labels;
  expires_at?: string;
  created_at: string;
  bridges?: string[];
  max_vms?: number;
  max_cpus?: number;
  max_memory?: number;
  max_disk?: number;
}

interface HostDisk {
  node: string;
  file: string;
  pool: string;
  size: number;
  standing: string;
  vm_id: string;
  vm?: string;
  why?: string;
  deleted_at?: string;
}

interface Backup {
  id: string;
  target: string;
  /** Absent for a backup of the cluster's state. */
  vm?: string;
  former: boolean;
  foreign?: boolean;
  node: string;
  created_at: string;
  scheduled: boolean;
  guest: string;
  size: number;
  added: number;
  verified_at?: string;
  booted_at?: string;
  damage?: string;
  deleting: boolean;
}

interface BackupStatus {
  /** Absent for the cluster's state. */
  vm?: string;
  node?: string;
  state: string;
  every?: string;
  newest?: Backup;
  verified_at?: string;
  booted_at?: string;
  failure?: string;
  lost?: string;
}

interface BackupTarget {
  name: string;
  location: string;
  rate?: number;
  sheet_confirmed: boolean;
  backups: number;
  deleting: number;
  pruning?: string;
  pruned_at?: string;
  problem?: string;
}

interface BackupSchedule extends Schedule {
  cluster?: boolean;
  target?: string;
}

interface Restored {
  vm: Vm;
  replaced?: string;
  notes: string[];
}

interface BackupEntry {
  name: string;
  kind: string;
  size: number;
}

interface NotifySettings {
  webhook?: string;
  mail?: { server: string; from: string; to: string };
}
