// The cluster as the feed describes it, and what its objects mean.
import { byName, quantity } from "./format.js";

/** A healthy member answers its leader sooner, even in an idle cluster. */
const SILENT_MS = 2500;
/** The list of problems comes every 2 s, and an election takes less than the rest. */
const LIST_AGE_MS_MAX = 7000;
const STARTING = ["ContainerCreating", "PodInitializing"];
const ASLEEP = "Asleep";

export const tables = {
  /** @type {Map<string, Pod>} */ pods: new Map(),
  /** @type {Map<string, ClusterEvent>} */ events: new Map(),
  /** @type {Map<string, Source>} */ sources: new Map(),
  /** @type {Map<string, Json>} */ nodes: new Map(),
  /** @type {Map<string, Json>} */ jobs: new Map(),
  /** @type {Map<string, Json>} */ configmaps: new Map(),
  /** @type {Map<string, Json>} */ documents: new Map(),
};
/** When the command was last heard, when the picture was last current, and what keeps it from being so. */
export const contact = { heard: Date.now(), current: Date.now(), problem: "" };
export const filter = { namespace: "", name: "" };
/** The tables that still hold an earlier feed's rows. @type {Set<string>} */
let inherited = new Set();
let listedAt = 0;

document.addEventListener("visibilitychange", () => Object.assign(contact, { heard: Date.now(), problem: "the tab was hidden, and catches up" }));

export function onOpen() {
  inherited = new Set(["pods", "nodes", "events", "jobs", "configmaps"]);
}

/** @param {Record<string, Json>} rows */
export function onLine(rows) {
  const table = (/** @type {string} */ name) => tables[/** @type {"nodes"} */ (name)];
  // New pods take their places side by side with their kin, and keep them.
  const ids = Object.keys(rows).sort((a, b) => byName(rows[a]?.metadata?.name, rows[b]?.metadata?.name));
  for (const name of inherited) {
    const source = rows[`sources/${name}`];
    if (!source || (isBroken(source) && !ids.some((id) => id.startsWith(name)))) continue;
    inherited.delete(name);
    table(name).clear();
  }
  for (const id of ids) {
    const [name, key] = id.split("/");
    const read = { pods: readPod, events: readEvent }[name];
    if (rows[id]) table(name).set(key, read ? read(key, rows[id]) : rows[id]);
    else table(name).delete(key);
  }
  if (rows["documents/problems"]) listedAt = Date.now();
  const broken = ["pulse", "pods", "nodes"].map((name) => tables.sources.get(name)).find(isBroken);
  contact.problem = broken?.problem ?? (inherited.has("pods") ? "its pods are being listed" : "");
  contact.heard = Date.now();
  const isConfirmed = rows["sources/pulse"] || tables.sources.get("pulse")?.code === 403;
  if (isConfirmed && !contact.problem) contact.current = contact.heard;
}

/** @param {Source} [source] */
const isBroken = (source) => Boolean(source?.problem) && source?.code !== 403;

/** Why a source shows nothing, or nothing new; empty if it works. @param {string} name */
export function problemOf(name) {
  const source = tables.sources.get(name);
  if (!source) return "Loading…";
  return source.code === 403 ? hidden(source.problem) : source.problem ? `Not current: ${source.problem}` : "";
}

/** Shortens a refusal by RBAC, and names the role that ends it. */
export function hidden(refusal = "") {
  const cause = refusal.replace(/^.*?forbidden: | in API group "[^"]*"|(\. To allow it| \(Forbidden).*/g, "");
  return `Hidden: ${cause}. The role ${/"(nodes|configmaps|\/kagero)/.test(cause) ? "kagero:ui" : "view"} allows it.`;
}

/** @type {(namespace: string, ...names: (string | undefined)[]) => boolean} */
export const matches = (namespace, ...names) =>
  (!filter.namespace || namespace === filter.namespace) && names.some((name = "") => `${namespace}/${name}`.toLowerCase().includes(filter.name));

/** @param {Pod} pod */
export const isShown = (pod) => matches(pod.namespace, pod.name, pod.node, pod.tenant?.name);

/** @param {Member} member */
export const isSilent = (member) => member.silentMs > SILENT_MS;

/** Whether the state has one copy, so that there are no elections. @param {Scene} scene */
export const hasOneMember = ({ members }) => members.length === 1;

/** @param {Scene} scene */
export const isOneServer = (scene) => hasOneMember(scene) && scene.machines.length === 1;

/** The memory of the pods in a document of `sources.rs`. @type {(document: string) => Map<string, number>} */
export function memoryByNamespace(document) {
  const sums = new Map();
  for (const { metadata: { namespace }, containers } of tables.documents.get(document)?.items ?? []) {
    for (const { usage } of containers) sums.set(namespace, (sums.get(namespace) ?? 0) + quantity(usage.memory));
  }
  return sums;
}

/** @param {Machine} machine */
export const isDown = (machine) => machine.state === "lost" || machine.state === "silent";

/** The JSON in an annotation, which anybody may have written; null if it is none. @returns {Json} */
export function embedded(text = "null") {
  try {
    return JSON.parse(text);
  } catch {
    return null;
  }
}

/** @type {(status: Json, type: string) => Json} */
const condition = (status, type) => status?.conditions?.find((/** @type {Json} */ each) => each.type === type);

/** The containers that stay ended, as in `kubernetes/resource/cache/endings.rs`. @type {(metadata: Json, status: Json) => {code: number, isComplete: boolean}[]} */
function readEndings({ annotations }, status) {
  const { reason, message = "" } = condition(status, "ContainersReady") ?? {};
  const names = reason === "ContainersEnded" ? message.split(" ") : [];
  /** @type {string[]} */
  const rules = annotations?.["kagero.dev/restart"]?.split(" ") ?? [];
  return names.map((/** @type {string} */ name) => {
    const code = status.containerStatuses?.find((/** @type {Json} */ each) => each.name === name)?.state?.terminated?.exitCode;
    return { code, isComplete: code === 0 && !rules.some((rule) => rule.startsWith(`${name}=`) && rule.endsWith(",serves")) };
  });
}

/** @type {(uid: string, object: Json) => Pod} */
function readPod(uid, { metadata, spec, status = {} }) {
  const { name, namespace } = metadata;
  const owner = metadata.ownerReferences?.[0];
  const tenant = readTenant(metadata);
  const statuses = [...(status.initContainerStatuses ?? []), ...(status.containerStatuses ?? [])];
  const waits = statuses.flatMap((each) => each.state?.waiting ?? []);
  const fault = waits.find((wait) => wait.reason !== ASLEEP && !STARTING.includes(wait.reason));
  const ready = condition(status, "Ready");
  const endings = readEndings(metadata, status);
  const failure = endings.find((each) => !each.isComplete);
  /** The first that applies gives the state and its cause. @type {[unknown, PodState, Json?][]} */
  const cases = [
    [status.phase === "Succeeded", "done"],
    [ready?.reason === "NodeNotReady", "lost"],
    [metadata.deletionTimestamp, "stopping"],
    [status.phase === "Failed", "failing", { reason: "Failed", ...status }],
    [fault, "failing", fault],
    [failure, "failing", { reason: "Ended", message: `It exited with code ${failure?.code}, and is not restarted.` }],
    [endings.length === spec.containers.length, "done"],
    [ready?.status === "True" && waits.some((wait) => wait.reason === ASLEEP), "asleep"],
    [ready?.status === "True", "running"],
    [!spec.nodeName, "waiting", condition(status, "PodScheduled") ?? { reason: "Not scheduled yet" }],
  ];
  const [, state, cause] = cases.find(([applies]) => applies) ?? [true, "waiting", waits[0] ?? ready ?? { reason: "Starting" }];
  return {
    uid, name, namespace, state,
    node: spec.nodeName ?? "",
    family: owner && owner.kind !== "DaemonSet" ? `${namespace}/${owner.kind}/${owner.name}` : "",
    workload: tenant?.name ?? (owner?.kind === "ReplicaSet" ? owner.name.replace(/-\w{6,10}$/, "") : (owner?.name ?? name).replace(/-\d+$/, "")),
    isDeleted: Boolean(metadata.deletionTimestamp),
    hasEnded: ["Succeeded", "Failed"].includes(status.phase),
    reason: cause?.reason ?? "",
    message: cause?.message ?? "",
    containers: [...spec.containers, ...(spec.initContainers ?? [])].map((each) => each.name),
    restarts: statuses.reduce((sum, each) => sum + (each.restartCount ?? 0), 0),
    created: Date.parse(metadata.creationTimestamp),
    service: metadata.labels?.["compose.kagero.dev/service"],
    tenant,
  };
}

/** @type {(metadata: Json) => Pod["tenant"]} */
function readTenant({ namespace, labels, annotations }) {
  const name = labels?.["kagero.dev/tenant"];
  // Whoever may create a pod in another namespace could otherwise show an address of theirs under a tenant's name.
  if (!name || namespace !== `tenant-${name}`) return undefined;
  const [members, version, address] = ["members", "version", "address"].map((key) => annotations?.[`kagero.dev/tenant-${key}`]);
  return { name, version, address, members: Number(members), role: labels["kagero.dev/tenant-role"] };
}

/** @type {(uid: string, object: Json) => ClusterEvent} */
const readEvent = (uid, { metadata, involvedObject, type, reason = "", message = "", count, series, lastTimestamp }) => ({
  uid, reason, message,
  namespace: metadata.namespace,
  about: involvedObject ?? {},
  isWarning: type === "Warning",
  count: series?.count ?? count ?? 1,
  time: Date.parse(series?.lastObservedTime ?? lastTimestamp ?? metadata.creationTimestamp),
  version: Number(metadata.resourceVersion),
});

/** @type {(node: Json, usage: Json, member?: Member) => Machine} */
function readMachine({ metadata: { name, labels, annotations }, spec, status }, usage, member) {
  // A member or a notice of the node's earlier process says nothing about this one.
  const incarnation = annotations?.["kagero.dev/incarnation"];
  if (member?.incarnation !== incarnation) member = undefined;
  const given = embedded(annotations?.["kagero.dev/eviction"]);
  const isCurrent = typeof given?.deadline === "string" && typeof given.since === "string" && given.incarnation === incarnation;
  const notice = isCurrent ? { since: Date.parse(given.since), deadline: Date.parse(given.deadline) } : undefined;
  /** @type {[unknown, Machine["state"]][]} */
  const cases = [
    [!condition(status, "Ready"), "joining"],
    [condition(status, "Ready")?.status !== "True", "lost"],
    [member && isSilent(member), "silent"],
    [notice, "notice"],
    [spec?.unschedulable, "cordoned"],
  ];
  const state = cases.find(([applies]) => applies)?.[1] ?? "ready";
  return {
    name, notice, state,
    role: member?.role ?? (tables.documents.has("status") && state === "ready" ? "worker" : ""),
    zone: labels?.["topology.kubernetes.io/zone"],
    size: labels?.["node.kubernetes.io/instance-type"],
    cpu: [quantity(usage?.cpu), quantity(status?.capacity?.cpu)],
    memory: [quantity(usage?.memory) || NaN, quantity(status?.capacity?.memory)],
    pods: [],
  };
}

/** @returns {Scene} */
export function scene() {
  /** @type {Status | undefined} */
  const status = tables.documents.get("status");
  // A restarted node is a member twice for a while. The one that answered last counts.
  const members = new Map(status?.members.toSorted((a, b) => b.silentMs - a.silentMs).map((member) => [member.name, member]));
  const usage = new Map(tables.documents.get("usage")?.items.map((/** @type {Json} */ item) => [item.metadata.name, item.usage]));
  /** @type {Map<string, Machine>} */
  const machines = new Map();
  for (const node of tables.nodes.values()) {
    const { name } = node.metadata;
    machines.set(name, readMachine(node, usage.get(name), members.get(name)));
  }
  const pods = [...tables.pods.values()].map((pod) => {
    if (!pod.node) return pod;
    const machine = machines.get(pod.node) ?? { name: pod.node, state: "unknown", role: "", cpu: [NaN, NaN], memory: [NaN, NaN], pods: [] };
    machines.set(pod.node, machine);
    if (isDown(machine) && !pod.hasEnded) pod = { ...pod, state: "lost" };
    machine.pods.push(pod);
    return pod;
  });
  const overview = Date.now() - listedAt < LIST_AGE_MS_MAX ? tables.documents.get("problems") : undefined;
  return { status, overview, pods, members: [...members.values()], machines: [...machines.values()].sort((a, b) => byName(a.name, b.name)) };
}
