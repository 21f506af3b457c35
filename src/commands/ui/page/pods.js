// How pods look. A running pod has its workload's colour and initial; every other state has a sign of its own.
import { h } from "./dom.js";
import { whole } from "./format.js";
import { moves } from "./travel.js";

/** @type {Record<PodState, string>} */
const SIGNS = { running: "", asleep: "z", waiting: "", failing: "!", lost: "×", stopping: "–", done: "✓" };
/** Red and amber are left to trouble. */
const HUES = [178, 262, 312, 140, 225, 345, 288, 112];
/** @type {Map<string, number>} */
const hues = new Map();
const HUES_KEPT_MAX = 5000;
const LEGEND_MAX = 8;

/** Namespaces often use the same names. @param {Pod} pod */
const fullWorkload = ({ namespace, workload }) => `${namespace}/${workload}`;

/** @param {Pod} pod */
export function hueOf(pod) {
  const workload = fullWorkload(pod);
  if (hues.size > HUES_KEPT_MAX) hues.clear();
  if (!hues.has(workload)) hues.set(workload, HUES[hues.size % HUES.length]);
  return hues.get(workload);
}

/** @param {Pod} pod */
export function describe(pod) {
  const from = moves.get(pod.uid)?.from;
  return [pod.state, pod.reason, pod.restarts && `restarts: ${pod.restarts}`, from && `moved from ${from}`].filter(Boolean).join(" · ");
}

/** Tab stops at the first of them, and the arrow keys reach the others. @param {Pod[]} pods */
export const cells = (pods) =>
  h("div.pods", { key: "pods" }, pods.map((pod, index) =>
    h(`button.pod.${pod.state}${moves.has(pod.uid) ? ".moved" : ""}`, {
      key: pod.uid,
      id: pod.uid,
      "data-pod": pod.uid,
      "aria-label": `${pod.namespace}/${pod.name}\n${describe(pod)}`,
      tabindex: index ? -1 : 0,
      style: `--hue:${hueOf(pod)}`,
    }, SIGNS[pod.state] || pod.workload[0])));

/** The largest workloads with their colours. A click filters by one. @param {Pod[]} pods */
export function legend(pods) {
  const groups = [...Map.groupBy(pods.filter((pod) => !pod.hasEnded && !["stopping", "done"].includes(pod.state)), fullWorkload)];
  const largest = groups.sort(([, a], [, b]) => b.length - a.length).slice(0, LEGEND_MAX);
  return h("div.legend", { key: "legend" }, largest.map(([key, group]) => {
    const [{ workload, tenant }] = group;
    const name = tenant ? workload : key;
    return h("button", { key, "data-filter": name, style: `--hue:${hueOf(group[0])}` },
      h("i.sign.running", { "aria-hidden": true }, workload[0]), name,
      h("small", {}, `${whole(group.filter((pod) => pod.state === "running").length)} of ${whole(group.length)}`));
  }));
}

/** @param {PodState} state */
export const sign = (state) => h(`i.sign.${state}`, { "aria-hidden": true }, SIGNS[state]);

/** The number of pods in each state, which also explains the signs. @param {Pod[]} pods */
export function tally(pods) {
  const groups = Map.groupBy(pods, (pod) => pod.state);
  const states = /** @type {PodState[]} */ (Object.keys(SIGNS));
  return h("span.tally", {}, states.map((state) => {
    const group = groups.get(state);
    return group && h("span", { key: state }, sign(state), `${whole(group.length)} ${state}`);
  }));
}
