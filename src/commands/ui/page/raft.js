// Raft's members: their term and index, and a lane with their roles during the last minute.
import { h, heading, note } from "./dom.js";
import { byName, duration, whole } from "./format.js";
import { hasOneMember, isSilent, problemOf, tables } from "./model.js";
import { isOld } from "./summary.js";

const WINDOW_MS = 60_000;
/** A longer time without a look leaves a gap in the lanes. */
const GAP_MS = 3000;

/** @typedef {{member: Member, term?: number, spans: {role: string, from: number, to: number}[]}} Lane */
/** @type {Map<string, Lane>} */
const lanes = new Map();

/** @type {(members: Member[], term: number, now: number) => void} */
function record(members, term, now) {
  for (const member of members) {
    const lane = lanes.get(member.name) ?? { member, spans: [] };
    lanes.set(member.name, lane);
    lane.member = member;
    // The status has only the leader's term. A member that has taken this leader's entries has it too.
    const follows = !isSilent(member) && member.matched > 0;
    if (follows) lane.term = term;
    const role = follows ? member.role : "silent";
    const last = lane.spans.at(-1);
    if (last && now - last.to < GAP_MS) last.to = now;
    if (last?.role !== role || last.to !== now) lane.spans.push({ role, from: now, to: now });
  }
  for (const [name, lane] of lanes) {
    lane.spans = lane.spans.filter((span) => now - span.to < WINDOW_MS);
    if (!lane.spans.length) lanes.delete(name);
  }
}

/** @param {Scene} scene */
export function raftPanel(scene) {
  const { status, members } = scene;
  const problem = problemOf("status");
  if (!status) return tables.sources.has("status") && [heading("Raft"), note(problem)];
  const now = Date.now();
  if (!problem && !isOld()) record(members, status.term, now);
  if (hasOneMember(scene) && lanes.size <= 1) return false;
  const isLearner = (/** @type {Member} */ member) => Number(member.role === "learner");
  const voters = members.filter((member) => !isLearner(member) && !isSilent(member));
  // One or two machines cannot have the wanted number.
  const seats = Math.max(voters.length, Math.min(status.votersWanted, members.length));
  // The lanes of a new tab are stretched to the time that it has seen.
  const seen = Math.min(WINDOW_MS, Math.max(1000, ...[...lanes.values()].map(({ spans }) => now - spans[0].from)));
  const percent = (/** @type {number} */ ms) => `${((ms / seen) * 100).toFixed(1)}%`;
  const sorted = [...lanes.values()].sort(({ member: a }, { member: b }) => isLearner(a) - isLearner(b) || byName(a.name, b.name));
  const rows = sorted.map(({ member: { name, matched, lag }, term, spans }) => {
    const role = members.some((member) => member.name === name) ? spans.at(-1)?.role : "gone";
    return h("tr", { key: name, "data-role": role },
      h("th", { scope: "row", title: name }, name),
      h("td.role", {}, role),
      h("td", {}, h("div.lane", {}, spans.map(({ role, from, to }) =>
        h("i", { key: from, "data-role": role, title: role, style: `right:${percent(now - to)};width:${percent(to - from)}` })))),
      h("td", {}, String(term ?? "–")),
      h("td", { title: `${whole(lag)} behind the leader` }, matched ? whole(matched) : "–"));
  });
  const titles = ["Member", "Role", `Last ${duration(seen)}`, "Term", "Index"];
  return [
    heading("Raft", h("span", { title: problem }, problem ? "no leader answers" : `${voters.length} of ${seats} voters answer`)),
    h("div.scroll", {}, h("table", {}, h("thead", {}, h("tr", {}, titles.map((title) => h("th", {}, title)))), h("tbody", {}, rows))),
  ];
}
