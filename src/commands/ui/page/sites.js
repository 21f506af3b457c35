// A row for each host of an Ingress.
import { h, heading, note, table } from "./dom.js";
import { count, duration, rough, whole } from "./format.js";
import { matches } from "./model.js";
import { judged, verdict } from "./problems.js";

const TITLES = ["Host", "State", "Ready pods", "Requests", "Errors", "Latency", "Certificate"];
const ROWS_MAX = 100;

/** @param {Site} site */
export const keyOf = ({ namespace, ingress, host }) => [namespace, ingress, host].join("/");

/** @param {{host: string, ingress: string}} site */
export const titleOf = ({ host, ingress }) => host || `any host (${ingress})`;

/** @param {Site} site */
function readyPods({ services }) {
  const own = services.filter((each) => each.ready !== null);
  const sum = (/** @type {"ready" | "endpoints"} */ field) => whole(own.reduce((total, each) => total + (each[field] ?? 0), 0));
  if (!own.length) return "–";
  return own.some((each) => each.endpoints) ? `${sum("ready")} of ${sum("endpoints")}` : "none";
}

/** @param {Site} site */
function certificate({ hasTls, certificateEnds }) {
  if (!certificateEnds) return hasTls ? "none" : "no TLS";
  const left = Date.parse(certificateEnds) - Date.now();
  return left > 0 ? `${duration(left)} left` : "has ended";
}

/** @param {Scene} scene */
export function sitesPanel({ overview }) {
  const sites = overview?.sites.filter((site) => matches(site.namespace, site.host, site.ingress, ...site.services.map((each) => each.name)));
  if (!overview || !sites?.length) return false;
  const rows = judged(sites, overview).slice(0, ROWS_MAX).map(({ thing: site, entries, tone }) => {
    const { requests, errors, latencyMs } = site;
    return h("tr", { key: keyOf(site), "data-site": keyOf(site) },
      h("th", { scope: "row", title: `Ingress ${site.namespace}/${site.ingress}` }, h("button.name", {}, titleOf(site))),
      h("td", {}, verdict(entries, tone)),
      h("td", {}, readyPods(site)),
      h("td", {}, requests === null ? "–" : whole(requests)),
      h("td", {}, requests ? whole(errors) : "–"),
      h("td", {}, latencyMs === null ? "–" : `${rough(latencyMs)} ms`),
      h("td", {}, certificate(site)));
  });
  return [
    heading("Sites", h("span", {}, `${count(sites.length, "site")} · requests of the last 5 min`)),
    table(TITLES, rows),
    note(sites.length > ROWS_MAX && `The first ${ROWS_MAX} are shown. Filter for others.`),
  ];
}
