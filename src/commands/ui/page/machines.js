// A card for each machine, with its pods.
import { bar, h, heading, note } from "./dom.js";
import { bytes, count, duration, rough, whole } from "./format.js";
import { filter, isDown, isOneServer, isShown, problemOf, tables } from "./model.js";
import { cells, legend, tally } from "./pods.js";
import { hasLeft, moves } from "./travel.js";

/** Above this, cards show counts in place of cells. */
const CELLS_MAX = 2000;
const LARGE_CELLS_MAX = 150;
const LARGE_CARDS_MAX = 9;
const STATES = { ready: "", unknown: "", notice: "", joining: "Joining", cordoned: "Cordoned", silent: "× Silent", lost: "× Not ready" };

/** @param {Pod} pod */
const isDrawn = (pod) => isShown(pod) && !hasLeft(pod);

/** @param {Scene} scene */
export function machinesPanel(scene) {
  const pods = scene.pods.filter(isDrawn);
  const machines = scene.machines
    .map((machine) => ({ ...machine, role: isOneServer(scene) ? "" : machine.role, pods: machine.pods.filter(isDrawn) }))
    .filter((machine) => machine.pods.length || machine.name.includes(filter.name));
  const hasCells = pods.length <= CELLS_MAX;
  const isDense = machines.length > LARGE_CARDS_MAX;
  // Among many, those in trouble must not need scrolling.
  if (isDense) machines.sort((a, b) => Number(a.state === "ready") - Number(b.state === "ready"));
  const refused = ["pods", "nodes", "usage"].filter((name) => tables.sources.get(name)?.code === 403);
  return [
    heading(isOneServer(scene) ? "Machine" : "Machines", tally(pods)),
    h(`div.machines${isDense ? ".dense" : ""}${pods.length > LARGE_CELLS_MAX ? ".crowded" : ""}${hasCells ? "" : ".counted"}`, {}, machines.map((each) => card(each, hasCells))),
    legend(pods),
    [...new Set(refused.map(problemOf))].map(note),
    !hasCells && note(`Above ${whole(CELLS_MAX)} pods, only their numbers are shown. Filter them, or open a machine.`),
    filter.name && !machines.length && note("No machine, and no pod on one, has such a name."),
  ];
}

/** @type {(machine: Machine, hasCells: boolean) => View} */
function card(machine, hasCells) {
  const { name, state, role, notice, pods } = machine;
  const isUp = !isDown(machine);
  const origins = pods.flatMap((pod) => moves.get(pod.uid)?.from ?? []);
  const departures = [...moves.values()].filter((move) => move.from === name).length;
  const left = notice ? notice.deadline - Date.now() : 0;
  return h("article.card.machine", { key: name, id: `node-${name}`, "data-state": state, "data-role": isUp ? role : "" },
    h("header", {},
      h("button.name", { "data-node": name, title: `${name} ${role} ${place(machine)}` }, name),
      STATES[state] && h(`span.badge.${isUp ? "warn" : "bad"}`, {}, STATES[state]),
      isUp && role && roleBadge(role)),
    state !== "unknown" && [
      h("p.place", {}, place(machine)),
      h("div.meters", {}, meter("CPU", machine.cpu, isUp, (cores) => cores.toFixed(2)), meter("Memory", machine.memory, isUp, bytes)),
    ],
    notice && isUp && h("div.countdown", { key: "notice" }, "Notice", h("b", {}, left > 0 ? `ends in ${duration(left)}` : "time is up"), bar(left / (notice.deadline - notice.since))),
    hasCells ? cells(pods) : tally(pods),
    hasCells && h("footer", { key: "footer" }, count(pods.length, "pod"),
      origins.length > 0 && h("b", {}, `↘ ${origins.length} from ${[...new Set(origins)].join(", ")}`),
      departures > 0 && h("b", {}, `↗ ${departures} moved away`)));
}

/** @param {Machine} machine */
export const place = ({ zone, size, cpu, memory }) =>
  [zone, size, cpu[1] && `${rough(cpu[1])} CPU`, memory[1] && bytes(memory[1])].filter(Boolean).join(" · ");

/** @param {string} role */
const roleBadge = (role) => (role === "leader" ? h("span.badge.leader", {}, "★ leader") : h("span.badge", {}, role));

/** @type {(label: string, amounts: [number, number], isUp: boolean, format: (amount: number) => string) => View} */
function meter(label, [used, total], isUp, format) {
  const share = isUp && !problemOf("usage") ? used / total : NaN;
  const isKnown = Number.isFinite(share);
  return h(`div.meter${share > 0.9 ? ".full" : ""}`, { title: isKnown ? `${label}: ${format(used)} of ${format(total)}` : problemOf("usage") || "Not measured" },
    h("span", {}, label), h("b", {}, isKnown ? format(used) : "–"), bar(share));
}
