// A row for each claim, and what would go with each machine.
import { h, heading, note, table } from "./dom.js";
import { age, bytes, count } from "./format.js";
import { matches } from "./model.js";
import { judged, verdict } from "./problems.js";

const TITLES = ["Claim", "State", "Machine", "Size", "Free on its disk", "Last backup"];
const ROWS_MAX = 100;

/** @param {Volume} volume */
function backup({ backupTime, backupInterval }) {
  const schedule = backupInterval && h("small", {}, `every ${backupInterval}`);
  return [backupTime ? `${age(Date.parse(backupTime))} ago` : backupInterval ? "none yet" : "not set up", schedule];
}

/** @param {Scene} scene */
export function volumesPanel({ overview }) {
  const volumes = overview?.volumes.filter((volume) => matches(volume.namespace, volume.claim, volume.node ?? ""));
  if (!overview || !volumes?.length) return false;
  const rows = judged(volumes, overview).slice(0, ROWS_MAX).map(({ thing: volume, entries, tone }) => {
    const { namespace, claim, node, sizeBytes, freeBytes } = volume;
    const name = `${namespace}/${claim}`;
    return h("tr", { key: name },
      h("th", { scope: "row", title: name }, name),
      h("td", {}, verdict(entries, tone)),
      h("td", {}, node ? h("button.about", { "data-node": node }, node) : "–"),
      h("td", {}, bytes(sizeBytes)),
      h("td", {}, freeBytes === null ? "–" : bytes(freeBytes)),
      h("td", {}, backup(volume)));
  });
  return [
    heading("Volumes", h("span", {}, count(volumes.length, "claim"))),
    table(TITLES, rows),
    note(volumes.length > ROWS_MAX && `The first ${ROWS_MAX} are shown. Filter for others.`),
  ];
}

/** @param {Scene} scene */
export function risksPanel({ overview }) {
  const risks = overview?.risks?.filter(({ object, path, node }) => matches(object.namespace, object.name, path ?? "", node ?? ""));
  if (!risks?.length) return false;
  const rows = risks.slice(0, ROWS_MAX).map(({ object: { kind, namespace, name }, path, node, loses, text }) => {
    const subject = `${path ? `${path} of ${kind} ` : ""}${namespace}/${name}`;
    return h("tr", { key: `${subject} ${node}` },
      h("th", { scope: "row", title: subject }, subject),
      h("td", {}, node ? h("button.about", { "data-node": node }, node) : "–"),
      h("td", { "data-loses": loses }, text));
  });
  return [
    heading("If its machine vanished now"),
    table(["Data", "Machine", "You would lose"], rows),
    note(risks.length > ROWS_MAX && `The worst ${ROWS_MAX} are shown. Filter for others.`),
  ];
}
