// A minimal virtual DOM. Views describe elements, and `render` updates the page to match the description.
//
// Existing elements are reused, so focus, selection and scroll positions survive an update. Strings always
// become text nodes, and are never parsed as HTML.

/**
 * An element's attributes. A name that starts with `on` sets an event listener, and a name that starts with
 * `--` sets a CSS variable. `key` identifies the element among its siblings. `drawn` is a callback that
 * receives the element after each update.
 * @typedef {Record<string, string | number | boolean | null | undefined | ((argument: any) => void)>} Props
 */
/** @typedef {{ tag: string, props: Props, children: View[] }} Description */
/** @typedef {Description | string | number | false | null | undefined | Views} View */
/** @typedef {View[]} Views */

const SVG_TAGS = new Set(["svg", "path", "line"]);

/** @type {WeakMap<Node, Description>} */
const described = new WeakMap();

/**
 * Describes an element. `name` is a tag name followed by any classes, such as `p.muted`.
 * @param {string} name
 * @param {Props} props
 * @param {Views} children
 * @returns {Description}
 */
export function h(name, props = {}, ...children) {
  const [tag = "div", ...classes] = name.split(".");
  if (props.class) classes.push(String(props.class));
  return { tag, props: { ...props, class: classes.join(" ") || null }, children };
}

/**
 * Updates the content of `root` to match `view`. If the focused element is removed, focus moves to `main`.
 * @param {Element} root
 * @param {View} view
 */
export function render(root, view) {
  const focused = document.activeElement;
  /** @type {(() => void)[]} */
  const afterwards = [];
  patchChildren(root, view, afterwards);
  if (focused instanceof HTMLElement && focused !== document.activeElement) {
    (focused.isConnected ? focused : document.querySelector("main"))?.focus({ preventScroll: true });
  }
  for (const call of afterwards) call();
}

/**
 * Flattens nested views into a map from key to child. A child without an explicit key is keyed by its
 * position. Empty children still take up a position, so that their siblings' keys don't change.
 * @param {View} view
 * @param {string} place
 * @param {Map<string, Description | string>} found
 */
function flatten(view, place = "", found = new Map()) {
  if (Array.isArray(view)) {
    for (const [index, child] of view.entries()) {
      const key = child && typeof child === "object" && "props" in child ? child.props.key : undefined;
      const own = `${place}/=${key}`;
      flatten(child, key === undefined || found.has(own) ? `${place}/${index}` : own, found);
    }
  } else if (view || view === 0) {
    found.set(place, typeof view === "number" ? String(view) : view);
  }
  return found;
}

/** @type {WeakMap<Element, Map<string, ChildNode>>} */
const childrenOf = new WeakMap();

/**
 * @param {Element} parent
 * @param {View} view
 * @param {(() => void)[]} afterwards
 */
function patchChildren(parent, view, afterwards) {
  const wanted = flatten(view);
  const nodes = childrenOf.get(parent) ?? new Map();
  childrenOf.set(parent, nodes);
  for (const [key, node] of nodes) {
    const child = wanted.get(key);
    const fits = typeof child === "string" ? node instanceof Text : child?.tag === node.localName;
    if (child === undefined || !fits) {
      node.remove();
      nodes.delete(key);
    }
  }
  let next = parent.firstChild;
  for (const [key, child] of wanted) {
    const node = nodes.get(key) ?? create(child);
    nodes.set(key, node);
    if (node === next) next = node.nextSibling;
    else parent.insertBefore(node, next);
    if (typeof child !== "string") patchElement(node, child, afterwards);
    else if (node.nodeValue !== child) node.nodeValue = child;
  }
}

/** @param {Description | string} child */
function create(child) {
  if (typeof child === "string") return document.createTextNode(child);
  if (SVG_TAGS.has(child.tag)) return document.createElementNS("http://www.w3.org/2000/svg", child.tag);
  return document.createElement(child.tag);
}

/**
 * @param {HTMLElement} element
 * @param {Description} description
 * @param {(() => void)[]} afterwards
 */
function patchElement(element, description, afterwards) {
  const before = described.get(element)?.props ?? {};
  described.set(element, description);
  for (const name of Object.keys({ ...before, ...description.props })) {
    const value = description.props[name];
    if (name === "drawn" && typeof value === "function") afterwards.push(() => value(element));
    else if (value === before[name] || name === "key") continue;
    else if (name.startsWith("on") || name === "value") Reflect.set(element, name, value ?? null);
    else if (name.startsWith("--")) element.style.setProperty(name, String(value ?? ""));
    else if (value === false || value === null || value === undefined) element.removeAttribute(name);
    else element.setAttribute(name, value === true ? "" : String(value));
  }
  patchChildren(element, description.children, afterwards);
}
