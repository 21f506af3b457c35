// The clusters of `kagero tenant`, as their pods describe them.
import { h, heading, table } from "./dom.js";
import { byName, bytes, count } from "./format.js";
import { isShown, memoryByNamespace, problemOf } from "./model.js";
import { entriesOf, toneOf } from "./problems.js";

const TITLES = ["Name", "Members", "Version", "Address", "Memory"];

/** @param {Pod[]} pods */
const countReady = (pods) => pods.filter((pod) => pod.state === "running").length;

/** @type {(pods: Pod[], tone: string, memory?: number) => View} */
function row(pods, tone, memory) {
  const name = pods[0].tenant?.name;
  const [members, nested] = ["member", "nested"].map((role) => pods.filter((pod) => pod.tenant?.role === role));
  const [ready, wanted] = [countReady(members), members[0]?.tenant?.members];
  const all = (/** @type {"version" | "address"} */ fact) =>
    [...new Set(members.flatMap((pod) => pod.tenant?.[fact] ?? []))].sort(byName).join(", ") || "–";
  return h("tr", { key: name },
    h("th", { scope: "row", title: name }, h("button.name", { "data-filter": name }, name)),
    h("td", {},
      h(`span.badge.${tone}`, {}, wanted ? `${ready} of ${wanted} ready` : `${ready} ready`),
      nested.length > 0 && h("small", {}, `${countReady(nested)} of ${nested.length} nested`)),
    h("td", {}, all("version")),
    h("td", {}, all("address")),
    h("td", { title: problemOf("tenants") }, memory ? bytes(memory) : "–"));
}

/** @param {Scene} scene */
export function tenantsPanel({ pods, overview }) {
  const groups = Map.groupBy(pods.filter((pod) => pod.tenant && !pod.hasEnded), (pod) => pod.namespace);
  const shown = [...groups].filter(([, group]) => group.some(isShown)).sort(([a], [b]) => byName(a, b));
  const memory = memoryByNamespace("tenants");
  const entries = overview && entriesOf(overview);
  const isWhole = overview && !overview.isPartial && !overview.omitted;
  const tone = (/** @type {string} */ namespace) => {
    const own = entries?.filter(({ object }) => object.kind === "Namespace" && object.name === namespace) ?? [];
    return own.length || isWhole ? toneOf(own) : "unknown";
  };
  return shown.length > 0 && [
    heading("Tenants", h("span", {}, count(shown.length, "tenant"))),
    table(TITLES, shown.map(([namespace, group]) => row(group, tone(namespace), memory.get(namespace)))),
  ];
}
