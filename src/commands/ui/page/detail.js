// The drawer with one site, pod or machine: pods, logs, YAML and Events.
import { ask } from "./api.js";
import { byId, choice, h, note, patch, redraw } from "./dom.js";
import { age, count } from "./format.js";
import { eventList } from "./lists.js";
import { place } from "./machines.js";
import { hidden } from "./model.js";
import { describe, sign } from "./pods.js";
import { causesOf, problemRow } from "./problems.js";
import { keyOf, titleOf } from "./sites.js";

const REFRESH_MS = 2000;
/** Longer YAML is not coloured, to keep the page quick. */
const COLOURED_LINES_MAX = 1000;
/** Both as in lookup.rs. */
const LOG_BYTES_MAX = 2_000_000;
const SELECTED_MAX = 200;
const dialog = /** @type {HTMLDialogElement} */ (byId("detail"));

/** The steps that led to what is open, which is the last. @type {{read: (scene: Scene, part: string) => Subject, tab: string, part: string}[]} */
let trail = [];
/** @type {{route: string, due: number, text?: string, problem?: string}} */
let fetched = { route: "", due: 0 };

/** @param {typeof trail} steps */
function show(steps) {
  trail = steps;
  fetched = { route: "", due: 0 };
  patch(dialog, []);
  dialog.showModal();
  redraw();
}

/** @type {(read: (scene: Scene, part: string) => Subject, tab: string) => void} */
const open = (read, tab) => show([...(dialog.open ? trail : []), { read, tab, part: "" }]);

/** @param {Pod} pod */
export const openPod = (pod) =>
  open((scene, part) => aboutPod(pod, scene, part), !pod.node ? "Events" : pod.restarts && pod.state !== "running" && !pod.hasEnded ? "Previous logs" : "Logs");

/** @param {string} name */
export const openMachine = (name) => open((scene) => aboutMachine(name, scene), "Pods");

/** @param {string} key */
export const openSite = (key) => open((scene, part) => aboutSite(key, scene, part), "Pods");

dialog.onpointerdown = (/** @type {PointerEvent} */ event) => {
  if (event.target === dialog && event.offsetX < 0) dialog.close();
};

/** What is at a route, kept fresh. The last text stays when its pod is gone. @type {(route: string, isGone?: boolean) => typeof fetched} */
function keepFetching(route, isGone = false) {
  if (fetched.route !== route) fetched = { route, due: 0, problem: isGone ? "" : "Loading…" };
  const entry = fetched;
  if (Date.now() >= entry.due && !isPaused() && !isGone) {
    entry.due = Infinity;
    ask(route).then(({ status, text }) => {
      if (status === 200) entry.text = text;
      if (status !== 403) entry.due = Date.now() + REFRESH_MS;
      entry.problem = { 200: remarkOn(text), 403: hidden(text) }[status] ?? text;
      redraw();
    });
  }
  return entry;
}

/** New text would drop what the user has selected. */
const isPaused = () => Boolean(fetched.text && String(getSelection()));

/** @type {(route: string, format: (text: string) => Child, isGone?: boolean) => Child} */
function textAt(route, format, isGone) {
  const { text = "", problem } = keepFetching(route, isGone);
  return [note(problem), h("pre.scroll", { key: route, tabindex: 0 }, format(text)), note(isPaused() && "Paused while text is selected.")];
}

// eslint-disable-next-line no-control-regex -- a terminal's colours
const plain = (/** @type {string} */ log) => log.replace(/\x1b\[[\d;]*m/g, "");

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

/** @param {Pod[]} pods */
const podList = (pods) => h("ul.scroll", { key: "pods" }, pods.map((pod) =>
  h("li.line", { key: pod.uid }, sign(pod.state), h("button.name", { "data-pod": pod.uid }, `${pod.namespace}/${pod.name}`), h("small", {}, describe(pod)))));

/** @type {(pod: Pod, scene: Scene, container: string) => Subject} */
function aboutPod({ uid, namespace, name, containers, restarts }, { pods }, container) {
  // A successor may have the same name.
  const current = pods.find((each) => each.uid === uid);
  const route = `pods/${namespace}/${name}`;
  const log = (/** @type {string} */ run) => () => textAt(`${route}/${run}/${container || containers[0]}`, plain, !current);
  return {
    kind: `Pod in ${namespace}`,
    name,
    facts: current ? [describe(current), current.node && `on ${current.node}`, `${age(current.created)} old`] : ["It no longer exists."],
    top: note(current?.message),
    parts: containers,
    tabs: {
      Logs: log("log"),
      ...((current?.restarts ?? restarts) ? { "Previous logs": log("previous-log") } : {}),
      YAML: () => textAt(route, coloured, !current),
      Events: () => eventList(({ about }) => about.uid === uid),
    },
  };
}

/** @type {(name: string, scene: Scene) => Subject} */
function aboutMachine(name, { machines }) {
  const machine = machines.find((each) => each.name === name);
  return {
    kind: "Machine",
    name,
    facts: machine ? [machine.state, machine.role, place(machine)] : ["It no longer exists."],
    tabs: {
      Pods: () => podList(machine?.pods ?? []),
      YAML: () => textAt(`nodes/${name}`, coloured),
      Events: () => eventList(({ about }) => about.kind === "Node" && about.name === name),
    },
  };
}

/** @type {(key: string, scene: Scene, service: string) => Subject} */
function aboutSite(key, { overview, pods }, service) {
  const [namespace, ingress, host] = key.split("/");
  const site = overview?.sites.find((each) => keyOf(each) === key);
  const parts = site?.services.map((each) => each.name) ?? [];
  service ||= parts[0];
  const route = `services/${namespace}/${service}`;
  const problems = overview && causesOf(overview).filter((cause) => [cause, ...(cause.effects ?? [])].some(({ id }) => site?.problems.includes(id)));
  return {
    kind: `Site in ${namespace}`,
    name: titleOf({ host, ingress }),
    facts: [site ? `Ingress ${ingress}` : overview ? "It no longer exists." : "Its state is not known."],
    top: h("ul.problems", {}, problems?.map((each) => problemRow(each, pods))),
    parts,
    tabs: {
      Pods: () => service && selection(service, keepFetching(`${route}/pods`), pods),
      ...(service ? { Service: () => textAt(route, coloured) } : {}),
      Ingress: () => textAt(`ingresses/${namespace}/${ingress}`, coloured),
      Events: () => eventList((event) => event.namespace === namespace && [`Ingress ${ingress}`, `Service ${service}`].includes(`${event.about.kind} ${event.about.name}`)),
    },
  };
}

/** @type {(service: string, answer: typeof fetched, pods: Pod[]) => Child} */
function selection(service, { text, problem }, pods) {
  if (problem || !text) return note(problem);
  const { selector, ports, pods: uids } = JSON.parse(text);
  const selected = new Set(uids);
  const amount = uids.length >= SELECTED_MAX ? `${SELECTED_MAX} pods or more` : count(uids.length, "pod");
  const targets = ports?.map((/** @type {Json} */ each) => `${each.port} → ${each.targetPort}`).join(", ");
  return [
    h("p", {}, h("b", {}, `Service ${service}`), selector ? ` selects ${amount} by ${selector}` : " has no selector", targets && `; port ${targets}`),
    podList(pods.filter((pod) => selected.has(pod.uid))),
  ];
}

/** @param {Scene} scene */
export function drawDetail(scene) {
  const step = trail.at(-1);
  if (!dialog.open || !step) return;
  const { kind, name, facts, top, tabs, parts = [] } = step.read(scene, step.part);
  /** @type {(field: "tab" | "part") => (value: string) => void} */
  const choose = (field) => (value) => {
    step[field] = value;
    redraw();
  };
  const log = dialog.querySelector("pre");
  const isAtEnd = log && log.scrollHeight - log.scrollTop - log.clientHeight < 8;
  const isNew = !dialog.firstChild;
  const hasChoice = parts.length > 1 && !["YAML", "Events", "Ingress"].includes(step.tab);
  patch(dialog, [
    h("header", {},
      trail.length > 1 && h("button.close", { key: "back", "aria-label": "Back", onclick: () => show(trail.slice(0, -1)) }, "‹"),
      h("div.subject", { key: "subject" }, h("small", {}, kind), h("h1", { id: "subject" }, name), note(facts.filter(Boolean).join(" · ")), top),
      h("button.close", { key: "close", "aria-label": "Close", onclick: () => dialog.close() }, "×")),
    h("nav", {}, choice(Object.keys(tabs), step.tab, choose("tab")), hasChoice && choice(parts, step.part || parts[0], choose("part"))),
    tabs[step.tab]?.(),
  ]);
  if (isAtEnd && /logs/i.test(step.tab)) log.scrollTop = log.scrollHeight;
  if (isNew) dialog.querySelector("nav")?.querySelector("button")?.focus();
}
