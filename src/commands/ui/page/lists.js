// The panels that are lists: waiting pods, batch runs and Events.
import { bar, h, heading, note } from "./dom.js";
import { age, count, duration, money, precise, whole } from "./format.js";
import { embedded, filter, isShown, matches, problemOf, tables } from "./model.js";
import { cells } from "./pods.js";

const ROWS_MAX = 50;
const EVENTS_MAX = 1000;
const CELLS_MAX = 12;
/** Most pods start sooner, and would only make the list flicker. */
const PATIENCE_MS = 10_000;
/** A run reports every few seconds. */
const REPORT_AGE_MS_MAX = 30_000;

/** @param {Scene} scene */
export function waitingPanel({ pods }) {
  const isStuck = (/** @type {Pod} */ pod) =>
    pod.state === "failing" ? !pod.hasEnded : pod.state === "waiting" && (pod.reason === "Unschedulable" || Date.now() - pod.created > PATIENCE_MS);
  const waiting = pods.filter((pod) => isStuck(pod) && isShown(pod));
  const groups = [...Map.groupBy(waiting, (pod) => `${pod.namespace}/${pod.workload} ${pod.reason}`)];
  const rows = groups.slice(0, ROWS_MAX).map(([key, group]) => {
    const [{ uid, namespace, workload, reason, message, state, created }] = group;
    return h("li", { key },
      h("div.line", {},
        h("button.name", { "data-pod": uid }, `${namespace}/${workload}`),
        h(`span.badge.${state === "failing" ? "bad" : "warn"}`, {}, reason || state),
        cells(group.filter((pod) => !pod.node).slice(0, CELLS_MAX)),
        h("small", {}, `${count(group.length, "pod")} · ${age(created)}`)),
      note(message));
  });
  return rows.length > 0 && [heading("Waiting", h("span", {}, count(waiting.length, "pod"))), h("ul.scroll", {}, rows)];
}

export function batchPanel() {
  const rows = [...tables.jobs].flatMap(([key, { metadata }]) => {
    const run = embedded(metadata.annotations?.["kagero.dev/batch-progress"]) ?? {};
    const [name = metadata.name, updated] = [run.name, run.updated].map((text) => (typeof text === "string" ? text : undefined));
    if (!matches(metadata.namespace, name, metadata.name)) return [];
    /** @type {[string, number, (value: number) => string][]} */
    const facts = [
      ["failed", run.failed, whole],
      ["mean score", run.mean, precise],
      ["left", run.secondsLeft, (seconds) => duration(seconds * 1000)],
      ["cost", run.cost, money],
      [run.runners === 1 ? "runner" : "runners", run.runners, whole],
    ];
    const hasCounts = [run.done, run.total].every(Number.isFinite);
    const reported = Date.parse(updated ?? "");
    return h("li", { key },
      h("div.line", {},
        h("b.name", {}, name),
        Date.now() - reported > REPORT_AGE_MS_MAX && h("span.badge.warn", {}, `no report for ${age(reported)}`),
        h("small", {}, hasCounts ? `${whole(run.done)} of ${count(run.total, "case")}` : "no progress reported")),
      h("div", {}, bar(hasCounts ? run.done / run.total : 0)),
      h("p.facts", {}, facts.map(([label, value, format]) => Number.isFinite(value) && h("span", {}, h("b", {}, format(value)), ` ${label}`))));
  });
  const problem = problemOf("jobs");
  return rows.length > 0 && [heading("Batch", h("span", { title: problem }, problem || count(rows.length, "run"))), h("ul.scroll", {}, rows)];
}

/** The newest of the wanted Events. @param {(event: ClusterEvent) => boolean} isWanted */
export function eventList(isWanted, isFolded = false) {
  const events = [...tables.events.values()].filter(isWanted).sort((a, b) => b.version - a.version);
  // The same routine news about the pods of one workload, within a minute, takes one row.
  const groups = Map.groupBy(events.slice(0, EVENTS_MAX), ({ uid, namespace, about, isWarning, reason, time }) =>
    isWarning || !isFolded || about.kind === "Node" ? uid : [namespace, about.name?.replace(/-\w{5}$/, ""), reason, Math.floor(time / 60_000)].join());
  const rows = [...groups].slice(0, ROWS_MAX).map(([key, [{ namespace, about, isWarning, reason, message, count: times, time }, ...alike]]) => {
    const link = about.kind === "Node" ? { "data-node": about.name } : tables.pods.has(about.uid ?? "") && { "data-pod": about.uid };
    return h(isWarning ? "li.warning" : "li", { key },
      h("div.line", {},
        h("b", {}, isWarning && "▲ ", reason, times > 1 && ` ×${times}`),
        h(link ? "button.about" : "span.about", { ...link, title: `${about.kind} ${about.name}` },
          isFolded && about.kind !== "Node" && h("small", {}, `${namespace}/`), about.name),
        alike.length > 0 && h("span.badge", { title: "Similar Events; filter by a name to see each" }, `+${alike.length}`),
        h("small", {}, age(time))),
      note(message));
  });
  return rows.length ? h("ul.events.scroll", { key: "events" }, rows) : note(problemOf("events") || "No Events.");
}

export const eventsPanel = () => [
  heading("Events", tables.events.size > 0 && h("span", {}, problemOf("events") ? "not current" : "newest first")),
  eventList((event) => matches(event.namespace, event.about.name), !filter.name),
];
