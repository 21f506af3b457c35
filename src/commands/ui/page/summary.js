// The top of the page: whether the picture is current, the cluster in one sentence, and its main figures.
import { h } from "./dom.js";
import { age, count, money, whole } from "./format.js";
import { contact, embedded, hasOneMember, isDown, isOneServer, problemOf, tables } from "./model.js";
import { judged } from "./problems.js";
import { titleOf } from "./sites.js";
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

/** What the list of problems comes to, and its tone. @type {(overview?: Overview) => [string, string]} */
function headline(overview) {
  if (isOld()) return ["No news from the cluster", "warn"];
  if (!overview) return [tables.sources.has("problems") ? "Its problems are not known" : "Connecting…", "warn"];
  const { problems, pending, omitted, isPartial } = overview;
  const total = problems.length + omitted;
  const tone = problems.some((each) => each.severity === "critical") ? "bad" : "warn";
  if (total) return [total === 1 && !omitted ? problems[0].summary : count(total, "problem"), tone];
  if (pending.length) return [pending.length === 1 ? pending[0].summary : `${pending.length} things may pass by themselves`, "calm"];
  if (tables.sources.get("pods")?.code === 403) return ["Pods are hidden", "warn"];
  return isPartial ? ["No problems in what you see", "calm"] : ["No problems", "good"];
}

/** @param {Scene} scene */
export function summaryPanel(scene) {
  const { machines, pods: all, status, overview } = scene;
  const pods = all.filter((pod) => !pod.hasEnded && pod.state !== "done" && !pod.isDeleted && !hasLeft(pod));
  const [title, tone] = headline(overview);
  const source = tables.sources.get("pods");
  const lost = pods.filter((pod) => pod.state === "lost").length;
  const hit = overview ? judged(overview.sites, overview).filter((site) => site.tone === "bad").map(({ thing }) => titleOf(thing)) : [];
  const story = [
    hit.some((name) => !title.includes(name)) && `${hit.length > 2 ? `${whole(hit.length)} of ${count(overview?.sites.length ?? 0, "site")}` : hit.join(" and ")} ${hit.length > 1 ? "are" : "is"} affected`,
    !overview && !isOld() && tables.sources.get("problems")?.problem,
    source?.code === 403 && "Name a namespace that you may read: kagero ui --namespace NAME",
    source?.namespace && `You see only the namespace ${source.namespace}`,
    status && !problemOf("status") && !hasOneMember(scene) && `${status.leader} leads in term ${status.term}`,
    lost && `${count(lost, "pod")} went down with ${lost === 1 ? "its" : "their"} machine`,
    moves.size && `${count(moves.size, "pod")} moved to other machines`,
  ];
  const asleep = pods.filter((pod) => pod.state === "asleep").length;
  document.body.dataset.tone = tone;
  document.title = `${title} · Kagero`;
  return [
    h("div.headline", {}, h("h1", { "aria-live": "polite" }, title), h("p", {}, story.filter(Boolean).join(" · "))),
    h("dl", {},
      figure("Pods", "pods", [whole(pods.filter((pod) => pod.state === "running").length), `of ${whole(pods.length)} run${asleep ? `, ${whole(asleep)} asleep` : ""}`]),
      !isOneServer(scene) && figure("Machines", "nodes", [whole(machines.filter((each) => !isDown(each)).length), `of ${whole(machines.length)} are up`]),
      tables.documents.has("cost") && figure("Cost this month", "cost", cost()),
      figure("Objects saved", "status", saved(status))),
  ];
}

/** @type {(label: string, source: string, texts: string[]) => View} */
function figure(label, source, texts) {
  const [value, remark, title] = tables.sources.get(source)?.code === 403 ? ["–", "hidden: no right to read", problemOf(source)] : texts;
  return h("div", { key: source, title }, h("dt", {}, label), h("dd.value", {}, value), h("dd", {}, remark));
}

function cost() {
  const ledger = embedded(tables.documents.get("cost")?.data?.month);
  if (!ledger?.sizes || problemOf("cost")) return ["–", "not known"];
  const sum = (/** @type {(size: Json) => number} */ part) => Object.values(ledger.sizes).reduce((total, size) => total + part(size), 0);
  if (!sum((size) => size.price + size.cost)) return ["–", "no prices are set"];
  const budget = ledger.budget ? `of ${whole(ledger.budget)} · ` : "";
  return [money(sum((size) => size.cost)), `${budget}${money(sum((size) => size.running * size.price))} an hour`];
}

/** @param {Status} [status] */
function saved(status) {
  if (!status) return ["–", "not known"];
  const risk = status.atRisk ? `Lost if all machines stopped now: ${status.atRisk}` : "";
  if (!status.snapshots) return ["–", "no object store", risk];
  const { time } = status.snapshots;
  return time ? [`${age(Date.parse(time))} ago`, "without their volumes", risk] : ["–", "none by this leader yet", risk];
}
