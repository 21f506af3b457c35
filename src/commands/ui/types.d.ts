// The types that the page's modules share. This file is not part of the program.

/** A part of an object of the API, with the fields that `sources.rs` keeps. */
type Json = any;

type Attributes = Record<string, string | number | boolean | undefined | ((event: any) => void)>;
/** The description of an element. The attribute `key` keeps its identity among its siblings. */
interface View { tag: string; attributes: Attributes; children: Child[] }
type Child = View | string | false | null | undefined | Child[];

type PodState = "running" | "asleep" | "waiting" | "failing" | "lost" | "stopping" | "done";

interface Pod {
  uid: string;
  name: string;
  namespace: string;
  /** Empty until the pod is bound. */
  node: string;
  /** The same for pods that can replace each other on another node; otherwise empty. */
  family: string;
  workload: string;
  state: PodState;
  hasEnded: boolean;
  isDeleted: boolean;
  reason: string;
  message: string;
  containers: string[];
  restarts: number;
  /** Like all times here, in milliseconds since 1970. */
  created: number;
  /** Only on the pods of `kagero compose`. */
  service?: string;
  /** Only on the pods of `kagero tenant`. */
  tenant?: { name: string; role?: string; members: number; version?: string; address?: string };
}

interface Machine {
  name: string;
  /** "unknown" if the user may not read the Node. */
  state: "ready" | "joining" | "cordoned" | "notice" | "silent" | "lost" | "unknown";
  role: string;
  zone?: string;
  size?: string;
  notice?: { since: number; deadline: number };
  /** Used and total; NaN if not known. */
  cpu: [number, number];
  memory: [number, number];
  pods: Pod[];
}

interface ClusterEvent {
  uid: string;
  namespace: string;
  about: { kind?: string; name?: string; uid?: string };
  isWarning: boolean;
  reason: string;
  message: string;
  count: number;
  time: number;
  version: number;
}

interface Member { name: string; incarnation: string; role: string; api: string; matched: number; lag: number; silentMs: number }

interface Status {
  term: number;
  leader: string;
  votersWanted: number;
  members: Member[];
  atRisk?: string;
  snapshots?: { store: string; time: string; problem: string };
}

/** These five are as in `src/kubernetes/records/problems.rs`. */
interface Problem {
  id: string;
  object: { kind: string; namespace?: string; name?: string };
  reason: string;
  severity: "warning" | "critical";
  since: string;
  summary: string;
  cause: string;
  remedy: string;
  pod?: string;
  effects?: Problem[];
  effectsOmitted?: number;
}

interface Group { namespace: string; kind: string; reason: string; severity: string; count: number; summary: string }

interface Site {
  namespace: string;
  ingress: string;
  host: string;
  services: { name: string; ready: number | null; endpoints: number }[];
  requests: number | null;
  errors: number;
  latencyMs: number | null;
  hasTls: boolean;
  certificateEnds: string | null;
  problems: string[];
}

interface Volume {
  namespace: string;
  claim: string;
  node: string | null;
  sizeBytes: number;
  capacityBytes: number | null;
  freeBytes: number | null;
  backupInterval: string | null;
  backupTime: string | null;
  problems: string[];
}

interface Risk {
  object: { kind: string; namespace: string; name: string };
  path: string | null;
  node: string | null;
  loses: "everything" | "recentWrites" | "nothing" | "unknown";
  text: string;
}

/** A project of `kagero compose`. Its name is its namespace. */
interface Project { name: string; pods: Pod[]; sites: Site[]; volumes: Volume[]; version?: string; memory?: number }

interface Overview { problems: Problem[]; pending: Problem[]; silenced: Problem[]; omitted: number; pendingOmitted?: number; silencedOmitted?: number; groups?: Group[]; isPartial: boolean; sites: Site[]; volumes: Volume[]; risks?: Risk[] }

/** A problem, with the part of the list in which it stands. */
interface Entry extends Problem { part: "problems" | "pending" | "silenced" }

/** What the drawer shows. */
interface Subject {
  kind: string;
  name: string;
  facts: unknown[];
  /** Stands above the tabs. */
  top?: Child;
  tabs: Record<string, () => Child>;
  /** The containers or Services among which the open tab chooses. */
  parts?: string[];
}

/** How the reading of one source went. */
interface Source { namespace?: string; address?: string; problem?: string; code?: number }

/** What one drawing of the page works from, before any filter. It has an `overview` only while that is current. */
interface Scene { machines: Machine[]; pods: Pod[]; status?: Status; overview?: Overview; members: Member[] }

interface Series { name: string; title: string; unit: string; values: (number | null)[] }
interface Recording { node: string; start: number; stepSeconds: number; series: Series[]; note?: string }
