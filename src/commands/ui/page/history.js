// Charts of what the asked member has recorded.
import { ask } from "./api.js";
import { choice, h, heading, note, redraw } from "./dom.js";
import { bytes, money, rough, whole } from "./format.js";
import { hidden, isOneServer } from "./model.js";

/** How often each range is fetched. @type {Record<string, number>} */
const REFRESH_MS = { "1h": 5000, "24h": 60_000, "90d": 600_000 };
const RETRY_MS = 2000;
const REFUSED_MS = 60_000;
/** @type {Record<string, (value: number) => string>} */
const UNITS = {
  bytes, money,
  count: whole,
  cores: (value) => `${money(value)} cores`,
  per_second: (value) => `${rough(value)}/s`,
  seconds: (value) => (value < 1 ? `${rough(value * 1000)} ms` : `${rough(value)} s`),
};
/** These say little about one server. */
const OF_CLUSTERS = ["nodes_ready", "nodes_not_ready", "term", "voters", "state_size"];
const moment = new Intl.DateTimeFormat("en", { month: "short", day: "numeric", hour: "2-digit", minute: "2-digit", hourCycle: "h23" }).format;

let range = "1h";
let due = 0;
let problem = "";
/** @type {(Recording & {shapes: View[]}) | undefined} */
let recording;
/** The place that the user points at in all charts, from 0 to 1. @type {number | undefined} */
let cursor;

async function load() {
  const asked = range;
  due = Infinity;
  const { status, text } = await ask(`history/${asked}`);
  if (asked !== range) return;
  due = Date.now() + ({ 200: REFRESH_MS[range], 403: REFUSED_MS, 404: REFUSED_MS }[status] ?? RETRY_MS);
  problem = { 200: "", 403: hidden(text), 404: "This node keeps no history. Upgrade it to get charts." }[status] ?? `Not current: ${text}`;
  if (status === 200) recording = prepare(JSON.parse(text));
  redraw();
}

/** Leaves out the time before the first value, so that a young cluster fills its charts. @param {Recording} all */
function prepare(all) {
  const known = all.series.filter(({ values }) => values.some((value) => value !== null));
  const first = Math.min(...known.map(({ values }) => values.findIndex((value) => value !== null)));
  const series = known.map((each) => ({ ...each, values: each.values.slice(first) }));
  return { ...all, series, start: all.start + first * all.stepSeconds, shapes: series.map(shape) };
}

/** The line and the area below it, from zero, with gaps where nothing was recorded. @param {Series} series */
function shape({ values }) {
  const top = Math.max(...values.map(Number)) || 1;
  let [line, area] = ["", ""];
  values.forEach((value, x) => {
    if (value === null) return;
    const point = `${x} ${(96 - (value / top) * 82).toFixed(1)}`;
    const [begins, ends] = [x - 1, x + 1].map((other) => typeof values[other] !== "number");
    line += begins ? `M${point}h0` : `L${point}`;
    area += `${begins ? `M${x} 100` : ""}L${point}${ends ? "V100Z" : ""}`;
  });
  const viewBox = `0 0 ${values.length - 1 || 1} 100`;
  return h("svg", { viewBox, preserveAspectRatio: "none", "aria-hidden": true }, h("path.area", { d: area }), h("path.curve", { d: line }));
}

/** @param {number} [place] */
function point(place) {
  cursor = place && Math.max(0, Math.min(1, place));
  redraw();
}

/** @param {Scene} scene */
export function historyPanel(scene) {
  if (Date.now() >= due) load();
  const { series = [], shapes = [], start = 0, stepSeconds = 0 } = recording ?? {};
  const index = Math.round((cursor ?? 0) * (series[0]?.values.length - 1));
  const charts = series.map(({ name, title, unit, values }, number) => {
    if (isOneServer(scene) && OF_CLUSTERS.includes(name)) return false;
    const value = cursor === undefined ? values.slice(-3).findLast((each) => each !== null) : values[index];
    const format = UNITS[unit] ?? rough;
    return h("figure", { key: name, "data-unit": unit, title: `${title}: at most ${format(Math.max(...values.map(Number)))}`, onpointermove: (event) => point(event.offsetX / event.target.clientWidth) },
      h("figcaption", {}, title), h("b", {}, typeof value === "number" ? format(value) : "–"), shapes[number],
      cursor !== undefined && h("i", { style: `left:${cursor * 100}%` }));
  });
  const ranges = choice(Object.keys(REFRESH_MS), range, (name) => {
    [range, due, recording, problem] = [name, 0, undefined, "Loading…"];
    redraw();
  });
  return [
    heading("History", h("span", {}, charts.length > 0 && `${cursor === undefined ? "since" : "at"} ${moment((start + index * stepSeconds) * 1000)}${isOneServer(scene) ? "" : `, from ${recording?.node}`}`), ranges),
    charts.length > 0 && h("div.charts", {
      tabindex: 0, role: "group", "aria-label": "Charts; the arrow keys move through time",
      onpointerleave: () => point(),
      onblur: () => point(),
      onkeydown: (/** @type {KeyboardEvent} */ { key }) => point((cursor ?? 1) + ({ ArrowLeft: -0.02, ArrowRight: 0.02 }[key] ?? 0)),
    }, charts),
    note(problem || recording?.note || (!charts.length && "Nothing is recorded yet.")),
  ];
}
