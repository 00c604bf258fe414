// Creates and updates elements. Strings always become text, never markup.

export function element(name, attributes = {}, ...children) {
  return fill(document.createElement(name), attributes, children);
}

export function svgElement(name, attributes = {}, ...children) {
  return fill(document.createElementNS("http://www.w3.org/2000/svg", name), attributes, children);
}

function fill(node, attributes, children) {
  for (const [key, value] of Object.entries(attributes)) if (value !== undefined) node.setAttribute(key, value);
  node.append(...children.filter((child) => child !== undefined && child !== null));
  return node;
}

export function find(selector, within = document) {
  return within.querySelector(selector);
}

/** Set an element's text. Unchanged text is not touched, so that selections and screen readers are left alone. */
export function setText(node, text) {
  if (node.textContent !== text) node.textContent = text;
}

export function show(node, shown) {
  node.hidden = !shown;
}

/** Make a list's length `count`, with `create` for new children. */
export function resize(list, count, create) {
  while (list.children.length > count) list.lastChild.remove();
  while (list.children.length < count) list.append(create());
}

/** Content that is hidden until the reader clicks on `summary`. */
export function folded(summary, ...children) {
  return element("details", { class: "folded" }, element("summary", {}, summary), ...children);
}

/** Have the browser download this content as a file. */
export function saveFile(blob, name) {
  const address = URL.createObjectURL(blob);
  element("a", { href: address, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(address), 60_000);
}
