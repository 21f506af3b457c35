// What the user does: filters, the theme, clicks, pointing and keys.
import { openMachine, openPod, openSite } from "./detail.js";
import { byId, h, redraw } from "./dom.js";
import { filter, tables } from "./model.js";

const root = document.documentElement;
const targetOf = (/** @type {Event} */ event) => /** @type {HTMLInputElement} */ (event.target);

/** @param {Scene} scene */
export function namespaceOptions({ pods, overview }) {
  const only = tables.sources.get("pods")?.namespace;
  const used = only ? [] : [...pods, ...tables.events.values(), ...(overview?.sites ?? []), ...(overview?.volumes ?? [])].map((each) => each.namespace);
  return [...new Set(["", filter.namespace, ...used])].sort().map((name) => h("option", { key: name, value: name }, name || only || "All namespaces"));
}

export function listen() {
  for (const field of /** @type {const} */ (["namespace", "name"])) {
    byId(field).oninput = (event) => {
      filter[field] = targetOf(event).value.trim().toLowerCase();
      redraw();
    };
  }
  root.style.colorScheme = localStorage.theme ?? "";
  byId("theme").onclick = () => {
    const isDark = localStorage.theme ? localStorage.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
    root.style.colorScheme = localStorage.theme = isDark ? "light" : "dark";
  };
  addEventListener("click", (event) => {
    const link = /** @type {HTMLElement | null} */ (targetOf(event).closest("[data-node], [data-filter], [data-pod], [data-site]"));
    const { node, site, filter: name, pod: uid = "" } = link?.dataset ?? {};
    const pod = tables.pods.get(uid);
    if (pod) openPod(pod);
    else if (node) openMachine(node);
    else if (site) openSite(site);
    else if (name) {
      filter.name = /** @type {HTMLInputElement} */ (byId("name")).value = filter.name === name ? "" : name;
      redraw();
    }
  });
  addEventListener("keydown", onKey);
  for (const type of ["pointerover", "focusin"]) addEventListener(type, showTip);
  addEventListener("hashchange", () => location.reload());
}

/** @param {KeyboardEvent} event */
function onKey(event) {
  if (event.altKey || event.ctrlKey || event.metaKey) return;
  const target = targetOf(event);
  let next;
  if (event.key === "/" && target.id !== "name") next = byId("name");
  else if (event.key === "Escape") byId("tip").hidden = true;
  else if (target.matches(".pod")) {
    const all = /** @type {HTMLElement[]} */ ([...document.querySelectorAll(".pod")]);
    const line = /Up|Down/.test(event.key) ? all.filter((cell) => cell.offsetLeft === target.offsetLeft) : all;
    next = line[line.indexOf(target) + ({ ArrowLeft: -1, ArrowUp: -1, ArrowRight: 1, ArrowDown: 1 }[event.key] ?? NaN)];
  }
  if (!next) return;
  event.preventDefault();
  next.focus();
}

/** @param {Event} event */
function showTip(event) {
  const [tip, target] = [byId("tip"), targetOf(event)];
  tip.hidden = !target.matches(".pod");
  if (tip.hidden) return;
  tip.textContent = target.ariaLabel;
  const { x, bottom } = target.getBoundingClientRect();
  tip.style.translate = `${Math.min(x, root.clientWidth - tip.offsetWidth - 8)}px ${bottom + scrollY + 8}px`;
}
