// Keeps elements equal to their descriptions. Elements are reused, so focus and animations last. Text is only ever text.

/** @type {WeakMap<Node, Attributes>} */
const applied = new WeakMap();
export const SVG = "http://www.w3.org/2000/svg";

/** Describes an element, such as `p.note`. @type {(name: string, attributes?: Attributes, ...children: Child[]) => View} */
export function h(name, attributes = {}, ...children) {
  const [tag, ...classes] = name.split(".");
  return { tag, attributes: { class: classes.join(" ") || undefined, ...attributes }, children };
}

/** @param {string} id */
export const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));

/** Asks for the page to be drawn again. */
export const redraw = () => dispatchEvent(new Event("redraw"));

/** @type {(child: Child) => (View | string)[]} */
const flatten = (child) => (Array.isArray(child) ? child.flatMap(flatten) : child ? [child] : []);

/** @type {(parent: Element, content: Child) => void} */
export function patch(parent, content) {
  const unused = new Map([...parent.childNodes].map((node) => [applied.get(node)?.key, node]));
  const nodes = flatten(content).map((view, index) => {
    const key = typeof view === "string" ? index : `${view.tag} ${view.attributes.key ?? index}`;
    let node = unused.get(key);
    unused.delete(key);
    if (typeof view === "string") {
      node ??= new Text();
      if (node.nodeValue !== view) node.nodeValue = view;
      applied.set(node, { key });
    } else {
      node ??= document.createElementNS(view.tag === "svg" ? SVG : parent.namespaceURI, view.tag);
      update(/** @type {HTMLElement} */ (node), { ...view.attributes, key }, view.children);
    }
    return node;
  });
  for (const node of unused.values()) node.remove();
  let next = parent.firstChild;
  for (const node of nodes) {
    if (node === next) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

/** @type {(element: HTMLElement, attributes: Attributes, children: Child) => void} */
function update(element, attributes, children) {
  const old = applied.get(element) ?? {};
  for (const name in { ...old, ...attributes }) {
    const value = attributes[name];
    if (name === "key" || value === old[name]) continue;
    if (name === "style" || name.startsWith("on")) Reflect.set(element, name, value ?? "");
    else if (value === undefined) element.removeAttribute(name);
    else element.setAttribute(name, String(value));
  }
  applied.set(element, attributes);
  patch(element, children);
}

/** @type {(title: string, ...more: Child[]) => View} */
export const heading = (title, ...more) => h("header", {}, h("h2", {}, title), more);

/** @param {Child} text */
export const note = (text) => text && h("p.note", {}, text);

/** @type {(titles: string[], rows: Child) => View} */
export const table = (titles, rows) =>
  h("div.scroll", {}, h("table", {}, h("thead", {}, h("tr", {}, titles.map((title) => h("th", {}, title)))), h("tbody", {}, rows)));

/** @param {number} share */
export const bar = (share) => h("span.bar", {}, h("i", { style: `width:${(Math.min(1, share || 0) * 100).toFixed(1)}%` }));

/** Buttons of which one is pressed. @type {(names: string[], chosen: string, choose: (name: string) => void) => View} */
export const choice = (names, chosen, choose) =>
  h("span.choice", { key: names[0] }, names.map((name) => h("button", { "aria-pressed": name === chosen, onclick: () => choose(name) }, name)));
