// The leader's list of problems. The page takes each judgement of health from it.
import { h, heading, note } from "./dom.js";
import { age, count, whole } from "./format.js";
import { filter, matches } from "./model.js";

const ROWS_MAX = 50;
const EFFECTS_MAX = 6;
/** In a longer list, a group is shown by its first problem. */
const UNGROUPED_MAX = 20;
const PARTS = /** @type {const} */ (["problems", "pending", "silenced"]);
const LABELS = { problems: "", pending: "may pass", silenced: "silenced" };
/** The worst first. */
const TONES = ["bad", "warn", "calm", "muted", "live"];

/** @type {(overview: Overview) => Entry[]} */
export const causesOf = (overview) => PARTS.flatMap((part) => overview[part].map((problem) => ({ ...problem, part })));

/** All entries of the list, and their effects. @type {(overview: Overview) => Entry[]} */
export const entriesOf = (overview) =>
  causesOf(overview).flatMap((cause) => [cause, ...(cause.effects ?? []).map((effect) => ({ ...effect, part: cause.part }))]);

/** @param {Entry} entry */
const toneOfOne = ({ part, severity }) => ({ problems: severity === "critical" ? "bad" : "warn", pending: "calm", silenced: "muted" })[part];

/** The tone of an object with these entries. @param {Entry[]} entries */
export const toneOf = (entries) => TONES.find((tone) => entries.some((entry) => toneOfOne(entry) === tone)) ?? "live";

/**
 * Gives each site or volume its entries, and puts those in trouble first.
 * @template {{problems: string[]}} Thing
 * @param {Thing[]} things
 * @param {Overview} overview
 */
export function judged(things, overview) {
  const byId = new Map(entriesOf(overview).map((entry) => [entry.id, entry]));
  return things
    .map((thing) => {
      const entries = thing.problems.flatMap((id) => byId.get(id) ?? []);
      // A full list leaves entries out.
      return { thing, entries, tone: entries.length || !thing.problems.length ? toneOf(entries) : "warn" };
    })
    .sort((a, b) => TONES.indexOf(a.tone) - TONES.indexOf(b.tone));
}

/** The reason of the worst entry. @type {(entries: Entry[], tone: string) => View} */
export function verdict(entries, tone) {
  const worst = entries.find((entry) => toneOfOne(entry) === tone);
  return h(`span.badge.${tone}`, { title: entries.map((each) => each.summary).join("\n") }, worst?.reason ?? (tone === "live" ? "in order" : "has a problem"));
}

/** Text in backquotes is a command. @param {string} text */
const withCommands = (text) => text.split(/`([^`]+)`/).map((part, index) => (index % 2 ? h("code", {}, part) : part));

/** @type {(entry: Entry, pods: Pod[], group?: Group) => View} */
export function problemRow(entry, pods, group) {
  const { id, object, reason, summary, cause, remedy, since, part, effects = [], effectsOmitted = 0 } = entry;
  const pod = entry.pod && pods.find((each) => each.name === entry.pod && each.namespace === object.namespace);
  const hiddenEffects = Math.max(0, effects.length - EFFECTS_MAX) + effectsOmitted;
  return h("li", { key: id, "data-tone": toneOfOne(entry) },
    h("div.line", {},
      object.kind === "Node" && !group ? h("button.gist", { "data-node": object.name }, summary) : h("b.gist", {}, group?.summary ?? summary),
      h(`span.badge.${toneOfOne(entry)}`, { title: entry.severity }, LABELS[part] || reason),
      h("small", {}, `for ${age(Date.parse(since))}`)),
    group !== undefined && h("p", { key: "first" }, h("small", {}, "Such as"), h("span", {}, summary)),
    effects.length + hiddenEffects > 0 && h("p.effects", { key: "effects" },
      effects.slice(0, EFFECTS_MAX).map((each) => h("span", { title: each.cause }, each.summary)),
      hiddenEffects > 0 && h("span", {}, `${whole(hiddenEffects)} more`)),
    h("p", { key: "cause" }, h("small", {}, "Cause"), h("span", {}, withCommands(cause), pod && h("button.link", { "data-pod": pod.uid }, "Open its pod"))),
    part === "problems" && h("p", { key: "remedy" }, h("small", {}, "Remedy"), h("span", {}, withCommands(remedy))));
}

/** @param {Problem} problem */
const isWanted = (problem) =>
  [problem, ...(problem.effects ?? [])].some(({ object, summary }) => matches(object.namespace ?? filter.namespace, object.name, summary));

/**
 * Each entry, or in a long list the first of each group.
 * @type {(entries: Entry[], groups: Group[]) => {entry: Entry, group?: Group}[]}
 */
function rowsOf(entries, groups) {
  /** @type {(place: {namespace?: string, kind: string}, what: {reason: string, severity: string}) => string} */
  const keyOf = ({ namespace = "", kind }, { reason, severity }) => [namespace, kind, reason, severity].join("/");
  const isLong = entries.length > UNGROUPED_MAX;
  const byKey = new Map(groups.filter((group) => isLong && group.count > 1).map((group) => [keyOf(group, group), group]));
  const shown = new Set();
  return entries
    .map((entry) => ({ entry, group: entry.part === "problems" ? byKey.get(keyOf(entry.object, entry)) : undefined }))
    .filter(({ group }) => !group || (!shown.has(group) && shown.add(group)));
}

/** @param {Scene} scene */
export function problemsPanel({ overview, pods }) {
  if (!overview) return false;
  const all = causesOf(overview);
  const wanted = all.filter(isWanted);
  const rows = rowsOf(wanted, overview.groups ?? []).slice(0, ROWS_MAX);
  const omitted = { problems: overview.omitted, pending: overview.pendingOmitted ?? 0, silenced: overview.silencedOmitted ?? 0 };
  const shown = rows.reduce((sum, { group }) => sum + (group?.count ?? 1), 0);
  const more = wanted.length + omitted.problems + omitted.pending + omitted.silenced - shown;
  const sums = PARTS.map((part) => overview[part].length && `${whole(overview[part].length + omitted[part])} ${LABELS[part] || "open"}`);
  return all.length + more > 0 && [
    heading("Problems", h("span", {}, sums.filter(Boolean).join(" · "))),
    h("ul.problems.scroll", {}, rows.map(({ entry, group }) => problemRow(entry, pods, group))),
    note(wanted.length < all.length && `The filter hides ${whole(all.length - wanted.length)}.`),
    note(more > 0 && `${count(more, "more problem")}: filter them, or run kagero status --check.`),
  ];
}
