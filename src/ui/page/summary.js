// The top of the page: whether the picture is current, the cluster in one sentence, and its main figures.
import { h } from "./dom.js";
import { age, count, money, whole } from "./format.js";
import { contact, embedded, isDown, problemOf, tables } from "./model.js";
import { hasLeft, moves } from "./travel.js";

/** An election, or a change to another member, is over sooner. */
const OLD_MS = 5000;

export const isOld = () => Date.now() - contact.current > OLD_MS;

/** @param {Scene} scene */
export function contactBadge({ members }) {
  if (isOld()) return h("span.badge.warn", {}, "Not live");
  const address = tables.sources.get("pulse")?.address;
  if (contact.problem || !address) return h("span.badge", {}, tables.sources.get("pulse")?.code === 403 ? "No right to read pods" : "Connecting…");
  return [h("span.badge.live", {}, "Live"), `through ${members.find((member) => member.api === address)?.name ?? address}`];
}

export function oldBanner() {
  const cause = Date.now() - contact.heard > OLD_MS / 2 ? "The command that serves this page has ended or stalls. Started again, it prints a new link." : `Cause: ${contact.problem || "no member with a leader answers"}.`;
  return isOld() && [h("b", {}, tables.pods.size + tables.nodes.size ? `This picture is ${age(contact.current)} old.` : "No picture yet."), h("span", { role: "alert" }, cause)];
}

/** The most urgent fact, and its tone. @type {(machines: Machine[], pods: Pod[]) => [string, string]} */
function headline(machines, pods) {
  /** @type {(some: Machine[], one: string, many: string) => string} */
  const about = (some, one, many) => (some.length === 1 ? `${some[0].name} ${one}` : `${some.length} machines ${many}`);
  const down = machines.filter(isDown);
  const ending = machines.filter((machine) => machine.notice);
  if (isOld()) return ["No news from the cluster", "warn"];
  if (down.length) return [about(down, "is down", "are down"), "bad"];
  if (ending.length) return [about(ending, "is about to go", "are about to go"), "warn"];
  for (const state of ["lost", "failing", "waiting"]) {
    const { length } = pods.filter((pod) => pod.state === state);
    if (length) return [`${count(length, "pod")} ${length === 1 ? "is" : "are"} ${state}`, state === "waiting" ? "warn" : "bad"];
  }
  if (pods.length) return ["Everything is running", "good"];
  return problemOf("pods") ? [tables.sources.get("pods")?.code === 403 ? "Pods are hidden" : "Connecting…", "warn"] : ["Ready for pods", "good"];
}

/** @param {Scene} scene */
export function summaryPanel({ machines, pods: all, status }) {
  const pods = all.filter((pod) => !pod.hasEnded && !pod.isDeleted && !hasLeft(pod));
  const [title, tone] = headline(machines, pods);
  const source = tables.sources.get("pods");
  const lost = pods.filter((pod) => pod.state === "lost").length;
  const story = [
    source?.code === 403 && "Name a namespace that you may read: kagero ui --namespace NAME",
    source?.namespace && `You see only the namespace ${source.namespace}`,
    status && !problemOf("status") && `${status.leader} leads in term ${status.term}`,
    lost && `${count(lost, "pod")} went down with ${lost === 1 ? "its" : "their"} machine`,
    moves.size && `${count(moves.size, "pod")} moved to other machines`,
  ];
  document.body.dataset.tone = tone;
  document.title = `${title} · Kagero`;
  return [
    h("div.headline", {}, h("h1", { "aria-live": "polite" }, title), h("p", {}, story.filter(Boolean).join(" · "))),
    h("dl", {},
      figure("Pods", "pods", [whole(pods.filter((pod) => pod.state === "running").length), `of ${whole(pods.length)} run`]),
      figure("Machines", "nodes", [whole(machines.filter((each) => !isDown(each)).length), `of ${whole(machines.length)} are up`]),
      figure("Cost this month", "cost", cost()),
      figure("Last backup", "status", backup(status))),
    status?.snapshots?.problem && h("p.alarm", {}, `Backups fail: ${status.snapshots.problem}`),
  ];
}

/** @type {(label: string, source: string, texts: string[]) => View} */
function figure(label, source, texts) {
  const [value, remark, title] = tables.sources.get(source)?.code === 403 ? ["–", "hidden: no right to read", problemOf(source)] : texts;
  return h("div", { title }, h("dt", {}, label), h("dd.value", {}, value), h("dd", {}, remark));
}

function cost() {
  const ledger = embedded(tables.documents.get("cost")?.data?.month);
  if (!ledger?.sizes || problemOf("cost")) return ["–", tables.sources.get("cost")?.code === 404 ? "no cloud machines" : "not known"];
  const sum = (/** @type {(size: Json) => number} */ part) => Object.values(ledger.sizes).reduce((total, size) => total + part(size), 0);
  if (!sum((size) => size.price + size.cost)) return ["–", "no prices are set"];
  const budget = ledger.budget ? `of ${whole(ledger.budget)} · ` : "";
  return [money(sum((size) => size.cost)), `${budget}${money(sum((size) => size.running * size.price))} an hour`];
}

/** @param {Status} [status] */
function backup(status) {
  if (!status) return ["–", "not known"];
  const risk = status.atRisk ? `Lost if all machines stopped now: ${status.atRisk}` : "";
  if (!status.snapshots) return ["–", "no object store", risk];
  const { time } = status.snapshots;
  return time ? [`${age(Date.parse(time))} ago`, "in the object store", risk] : ["–", "none by this leader yet", risk];
}
