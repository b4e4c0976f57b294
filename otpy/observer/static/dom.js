// Elements as values, and bringing the page in line with them.
//
// Texts become text nodes, never markup. `update` changes what differs and keeps the rest, so that
// the focus, a selection and the scroll position survive a poll of the cluster.

const SVG = "http://www.w3.org/2000/svg";
// The visitor changes these properties, and the attributes of the same names have no effect after that.
const EDITED = { input: ["value", "checked"], option: ["selected"] };

// Return an element. `attributes` may have `key`, by which `update` finds it again in a list, and
// handlers such as `onclick`.
export function h(tag, attributes = {}, ...children) {
  return { tag, attributes, children: children.flat(Infinity).filter((one) => one != null && one !== false) };
}

// Make the children of an element those that are given.
export function update(parent, children) {
  const focused = document.activeElement;
  change(parent, [children].flat(Infinity).filter((one) => one != null && one !== false));
  if (focused !== document.activeElement && parent.contains(focused)) focused.focus({ preventScroll: true });
}

function change(parent, wanted) {
  const keys = new Set(wanted.map((one) => one.attributes?.key));
  const keyed = new Map();
  for (const node of [...parent.childNodes].filter((one) => one.key != null)) {
    if (keys.has(node.key)) keyed.set(node.key, node);
    else node.remove(); // first, or the elements after it would be replaced
  }
  let next = parent.firstChild;
  for (const one of wanted) {
    const key = one.attributes?.key;
    let node = key != null ? keyed.get(key) : next;
    if (node == null || !fits(node, one)) node = create(one, parent);
    if (node === next) next = next.nextSibling;
    else parent.insertBefore(node, next);
    if (one.tag == null) {
      if (node.data !== String(one)) node.data = String(one);
      continue;
    }
    dress(node, one.attributes);
    if (!one.attributes.own) change(node, one.children);
  }
  while (next) {
    const after = next.nextSibling;
    next.remove();
    next = after;
  }
}

function fits(node, one) {
  if (one.tag == null) return node.nodeType === Node.TEXT_NODE;
  return node.localName === one.tag && (node.key ?? null) === (one.attributes.key ?? null);
}

function create(one, parent) {
  if (one.tag == null) return document.createTextNode(String(one));
  const drawn = one.tag === "svg" || parent.namespaceURI === SVG;
  const node = drawn ? document.createElementNS(SVG, one.tag) : document.createElement(one.tag);
  node.key = one.attributes.key;
  return node;
}

function dress(node, attributes) {
  const before = node.dressed ?? {};
  for (const name in before) if (!(name in attributes)) remove(node, name);
  for (const [name, value] of Object.entries(attributes)) {
    if (name === "key" || name === "own") continue;
    const isEdited = EDITED[node.localName]?.includes(name);
    if ((isEdited ? node : before)[name] === value) continue;
    if (isEdited || name.startsWith("on")) node[name] = value;
    else if (value == null || value === false) node.removeAttribute(name);
    else node.setAttribute(name, value === true ? "" : value);
  }
  node.dressed = attributes;
}

function remove(node, name) {
  if (name.startsWith("on")) node[name] = null;
  else node.removeAttribute(name);
}
