// The drawer with one pod or one machine: logs, YAML and Events.
import { ask } from "./api.js";
import { byId, choice, h, note, patch, redraw } from "./dom.js";
import { age } from "./format.js";
import { eventList } from "./lists.js";
import { place } from "./machines.js";
import { hidden } from "./model.js";
import { describe, sign } from "./pods.js";

const REFRESH_MS = 2000;
/** Longer YAML is not coloured, to keep the page quick. */
const COLOURED_LINES_MAX = 1000;
/** As in lookup.rs. */
const LOG_BYTES_MAX = 2_000_000;
const dialog = /** @type {HTMLDialogElement} */ (byId("detail"));

/** @type {{name: string, pod?: Pod, tab: string, container?: string}} */
let subject = { name: "", tab: "" };
/** @type {{route: string, due: number, text?: string, problem?: string}} */
let fetched = { route: "", due: 0 };

/** Opens a pod, or without one the machine of this name. @type {(name: string, pod?: Pod) => void} */
export function openDetail(name, pod) {
  subject = { name, pod, tab: pod ? (pod.node ? "Logs" : "Events") : "Pods", container: pod?.containers[0] };
  fetched = { route: "", due: 0 };
  patch(dialog, []);
  dialog.showModal();
  redraw();
}

dialog.onpointerdown = (/** @type {PointerEvent} */ event) => {
  if (event.target === dialog && event.offsetX < 0) dialog.close();
};

/** The text at a route, kept fresh. The last one stays when its pod is gone. @type {(route: string, isGone: boolean) => Child} */
function textAt(route, isGone) {
  if (fetched.route !== route) fetched = { route, due: 0, problem: isGone ? "" : "Loading…" };
  const entry = fetched;
  // New text would drop what the user has selected.
  const isPaused = Boolean(entry.text && String(getSelection()));
  if (Date.now() >= entry.due && !isPaused && !isGone) {
    entry.due = Infinity;
    ask(route).then(({ status, text }) => {
      if (status === 200) entry.text = text;
      if (status !== 403) entry.due = Date.now() + REFRESH_MS;
      entry.problem = { 200: remarkOn(text), 403: hidden(text) }[status] ?? text;
      redraw();
    });
  }
  const { text = "", problem } = entry;
  // eslint-disable-next-line no-control-regex -- a terminal's colours
  const content = subject.tab === "YAML" ? coloured(text) : text.replace(/\x1b\[[\d;]*m/g, "");
  return [note(problem), h("pre.scroll", { key: route, tabindex: 0 }, content), note(isPaused && "Paused while text is selected.")];
}

/** @param {string} log */
function remarkOn(log) {
  if (new Blob([log]).size >= LOG_BYTES_MAX) return "The newest lines are cut off, because lines are long. kubectl logs has them all.";
  return log ? "" : "The log is empty.";
}

/** @param {string} yaml */
function coloured(yaml) {
  const parts = yaml.split(/^([ -]*[\w./-]+:)(?=\s)/m);
  return parts.length > 2 * COLOURED_LINES_MAX ? yaml : parts.map((part, index) => (index % 2 ? h("b", {}, part) : part));
}

/** @param {Scene} scene */
export function drawDetail({ machines, pods }) {
  if (!dialog.open) return;
  const { name, pod, tab, container = "" } = subject;
  const current = pods.find((each) => each.uid === pod?.uid);
  const machine = pod ? undefined : machines.find((each) => each.name === name);
  // A successor may have the same name.
  const isGone = Boolean(pod && !current);
  const route = pod ? `pods/${pod.namespace}/${name}` : `nodes/${name}`;
  /** @type {Record<string, () => Child>} */
  const bodies = {
    Logs: () => textAt(`${route}/log/${container}`, isGone),
    "Previous logs": () => textAt(`${route}/previous-log/${container}`, isGone),
    YAML: () => textAt(route, isGone),
    Events: () => eventList(({ about }) => (pod ? about.uid === pod.uid : about.kind === "Node" && about.name === name)),
    Pods: () => h("ul.scroll", {}, machine?.pods.map((each) =>
      h("li.line", { key: each.uid }, sign(each.state), h("button.name", { "data-pod": each.uid }, `${each.namespace}/${each.name}`), h("small", {}, describe(each))))),
  };
  const tabs = [pod ? "Logs" : "Pods", ...(current?.restarts ? ["Previous logs"] : []), "YAML", "Events"];
  const facts = current ? [describe(current), current.node && `on ${current.node}`, `${age(current.created)} old`]
    : machine ? [machine.state, machine.role, place(machine)] : ["It no longer exists."];
  /** @type {(field: "tab" | "container") => (value: string) => void} */
  const choose = (field) => (value) => {
    subject[field] = value;
    redraw();
  };
  const log = dialog.querySelector("pre");
  const isAtEnd = log && log.scrollHeight - log.scrollTop - log.clientHeight < 8;
  const isNew = !dialog.firstChild;
  patch(dialog, [
    h("header", {},
      h("div", {}, h("small", {}, pod ? `Pod in ${pod.namespace}` : "Machine"), h("h1", { id: "subject" }, name), note(facts.filter(Boolean).join(" · ")), note(current?.message)),
      h("button.close", { "aria-label": "Close", onclick: () => dialog.close() }, "×")),
    h("nav", {}, choice(tabs, tab, choose("tab")), pod && pod.containers.length > 1 && /logs/i.test(tab) && choice(pod.containers, container, choose("container"))),
    bodies[tab](),
  ]);
  if (isAtEnd && tab !== "YAML") log.scrollTop = log.scrollHeight;
  if (isNew) dialog.querySelector("nav")?.querySelector("button")?.focus();
}
