// A card for each project of `kagero compose`. A project has a namespace of its own.
import { h, heading, note } from "./dom.js";
import { age, byName, bytes, count, whole } from "./format.js";
import { matches, memoryByNamespace, problemOf, tables } from "./model.js";
import { describe, hueOf, sign } from "./pods.js";
import { entriesOf, judged, toneOf, verdict } from "./problems.js";
import { keyOf, titleOf } from "./sites.js";

const CARDS_MAX = 60;
/** Of a service's pods, the first in this order stands for it. @type {PodState[]} */
const STATES = ["failing", "lost", "waiting", "running", "asleep", "stopping", "done"];

/** @type {(name: string, pods: Pod[]) => View} */
function service(name, pods) {
  const current = pods.filter((pod) => !pod.hasEnded && !pod.isDeleted);
  const newest = pods.toSorted((a, b) => b.created - a.created)[0];
  const pod = current.toSorted((a, b) => STATES.indexOf(a.state) - STATES.indexOf(b.state))[0] ?? newest;
  const running = current.filter((each) => each.state === "running").length;
  return h("button", { key: name, "data-pod": pod.uid, title: describe(pod), style: `--hue:${hueOf(pod)}` },
    sign(pod.state), name, current.length > 1 && h("small", {}, `${whole(running)} of ${whole(current.length)}`));
}

/** The age of the oldest backup, since a restore needs all volumes. @param {Volume[]} volumes */
function backups(volumes) {
  if (!volumes.length) return "no volumes";
  const times = volumes.flatMap(({ backupTime }) => (backupTime ? Date.parse(backupTime) : []));
  if (times.length === volumes.length) return `${age(Math.min(...times))} ago`;
  const lack = times.length ? `${times.length} of ${count(volumes.length, "volume")}` : volumes.some((each) => each.backupInterval) ? "none yet" : "not set up";
  return h("span.lacking", {}, lack);
}

/** @type {(project: Project, overview: Overview, entries: Entry[]) => View} */
function state({ name, pods, sites, volumes }, overview, all) {
  const ids = [...sites, ...volumes].flatMap((thing) => thing.problems);
  const entries = all.filter(({ id, object }) => object.namespace === name || ids.includes(id));
  // A full list leaves entries out.
  const tone = entries.length || !ids.length ? toneOf(entries) : "warn";
  if (tone === "live" && pods.every((pod) => pod.state === "done")) return h("span.badge", {}, "nothing runs");
  if (tone === "live" && pods.some((pod) => pod.state === "asleep") && pods.every((pod) => ["asleep", "done"].includes(pod.state))) return h("span.badge", {}, "asleep");
  return tone === "live" && overview.omitted ? h("span.badge", {}, "not known") : verdict(entries, tone);
}

/** @type {(project: Project, overview: Overview | undefined, entries: Entry[]) => View} */
function card(project, overview, entries) {
  const { name, pods, sites, volumes, version, memory } = project;
  const services = [...Map.groupBy(pods, (pod) => pod.service ?? "")].sort(([a], [b]) => byName(a, b));
  /** @type {(label: string, value: Child, title?: string) => View} */
  const fact = (label, value, title) => h("div", { title }, h("small", {}, label), h("b", {}, value));
  return h("article.card.application", { key: name, "data-project": name },
    h("header", {}, h("button.name", { "data-filter": `${name}/` }, name), overview && state(project, overview, entries)),
    h("div.hosts", {}, overview && judged(sites, overview).map(({ thing: site, tone }) =>
      h("button.about", { key: keyOf(site), "data-site": keyOf(site), "data-tone": tone }, titleOf(site))),
    overview && !sites.length && h("small", {}, "no site")),
    h("div.legend", {}, services.map(([title, group]) => service(title, group))),
    h("div.figures", {},
      fact("Version", version ?? "–", problemOf("configmaps")),
      fact("Memory", memory ? bytes(memory) : "–", problemOf("projects")),
      fact("Backup", overview ? backups(volumes) : "–")));
}

/** @type {(scene: Scene) => Project[]} */
function projectsOf({ pods: all, overview }) {
  const pods = Map.groupBy(all.filter((pod) => pod.service), (pod) => pod.namespace);
  const versions = new Map([...tables.configmaps.values()].map(({ metadata }) => [metadata.namespace, metadata.annotations?.["compose.kagero.dev/version"]]));
  const sites = Map.groupBy(overview?.sites ?? [], (site) => site.namespace);
  const volumes = Map.groupBy(overview?.volumes ?? [], (volume) => volume.namespace);
  const memory = memoryByNamespace("projects");
  return [...new Set([...pods.keys(), ...versions.keys()])].sort(byName).map((name) => ({
    name,
    pods: pods.get(name) ?? [],
    sites: sites.get(name) ?? [],
    volumes: volumes.get(name) ?? [],
    version: versions.get(name),
    memory: memory.get(name),
  }));
}

/** @param {Scene} scene */
export function applicationsPanel(scene) {
  const projects = projectsOf(scene).filter(({ name, pods, sites }) => matches(name, "", ...pods.map((pod) => pod.name), ...sites.map((site) => site.host)));
  const entries = scene.overview ? entriesOf(scene.overview) : [];
  return projects.length > 0 && [
    heading("Applications", h("span", {}, count(projects.length, "project"))),
    h("div.applications", {}, projects.slice(0, CARDS_MAX).map((project) => card(project, scene.overview, entries))),
    note(projects.length > CARDS_MAX && `The first ${CARDS_MAX} are shown. Filter for others.`),
  ];
}
