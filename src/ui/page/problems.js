// The leader's list of problems. The page takes each judgement of health from it.
import { h, heading, note } from "./dom.js";
import { age, count, whole } from "./format.js";
import { filter, matches } from "./model.js";

const ROWS_MAX = 50;
const EFFECTS_MAX = 6;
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

/** @type {(entry: Entry, pods: Pod[]) => View} */
export function problemRow(entry, pods) {
  const { id, object, reason, summary, cause, remedy, since, part, effects = [] } = entry;
  const pod = entry.pod && pods.find((each) => each.name === entry.pod && each.namespace === object.namespace);
  const hiddenEffects = effects.length - EFFECTS_MAX;
  return h("li", { key: id, "data-tone": toneOfOne(entry) },
    h("div.line", {},
      object.kind === "Node" ? h("button.gist", { "data-node": object.name }, summary) : h("b.gist", {}, summary),
      h(`span.badge.${toneOfOne(entry)}`, { title: entry.severity }, LABELS[part] || reason),
      h("small", {}, `for ${age(Date.parse(since))}`)),
    effects.length > 0 && h("p.effects", { key: "effects" },
      effects.slice(0, EFFECTS_MAX).map((each) => h("span", { title: each.cause }, each.summary)),
      hiddenEffects > 0 && h("span", {}, `${whole(hiddenEffects)} more`)),
    h("p", { key: "cause" }, h("small", {}, "Cause"), h("span", {}, withCommands(cause), pod && h("button.link", { "data-pod": pod.uid }, "Open its pod"))),
    part === "problems" && h("p", { key: "remedy" }, h("small", {}, "Remedy"), h("span", {}, withCommands(remedy))));
}

/** @param {Problem} problem */
const isWanted = (problem) =>
  [problem, ...(problem.effects ?? [])].some(({ object, summary }) => matches(object.namespace ?? filter.namespace, object.name, summary));

/** @param {Scene} scene */
export function problemsPanel({ overview, pods }) {
  if (!overview) return false;
  const all = causesOf(overview);
  const wanted = all.filter(isWanted);
  const more = Math.max(0, wanted.length - ROWS_MAX) + overview.omitted;
  const sums = PARTS.map((part) => overview[part].length && `${whole(overview[part].length)} ${LABELS[part] || "open"}`);
  return all.length + more > 0 && [
    heading("Problems", h("span", {}, sums.filter(Boolean).join(" · "))),
    h("ul.problems.scroll", {}, wanted.slice(0, ROWS_MAX).map((entry) => problemRow(entry, pods))),
    note(wanted.length < all.length && `The filter hides ${whole(all.length - wanted.length)}.`),
    note(more > 0 && `${count(more, "more problem")}: filter them, or run kagero status --check.`),
  ];
}
