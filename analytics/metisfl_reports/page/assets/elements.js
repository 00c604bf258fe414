// Creates and updates elements. Strings always become text, never markup.

/** The last letter of a name that is written from right to left, if a number or the next entry of a list follows. */
const END_OF_NAME = /[\p{sc=Hebrew}\p{sc=Arabic}\p{sc=Syriac}\p{sc=Thaana}\p{sc=Nko}]\p{M}*(?=[,;:] | = |\P{L}*\d)/gu;

/** A browser would put what follows such a name to its left, unless a mark stands between them. Code stays as it is. */
function inOrder(node, text) {
  return ["pre", "code"].includes(node.localName) ? text : text.replace(END_OF_NAME, "$&\u200e");
}

export function element(name, attributes = {}, ...children) {
  return fill(document.createElement(name), attributes, children);
}

export function svgElement(name, attributes = {}, ...children) {
  return fill(document.createElementNS("http://www.w3.org/2000/svg", name), attributes, children);
}

function fill(node, attributes, children) {
  for (const [key, value] of Object.entries(attributes)) if (value !== undefined) node.setAttribute(key, value);
  const given = children.filter((child) => child !== undefined && child !== null);
  node.append(...given.map((child) => (typeof child === "string" ? inOrder(node, child) : child)));
  return node;
}

export function find(selector, within = document) {
  return within.querySelector(selector);
}

/** Set an element's text. Unchanged text is not touched, so that selections and screen readers are left alone. */
export function setText(node, text) {
  const shown = inOrder(node, text);
  if (node.textContent !== shown) node.textContent = shown;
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

/** A button that says how many items a long list has, and shows those after the first `most`. Paper has all of them. */
export class ShowAll {
  constructor(list, most, noun) {
    Object.assign(this, { list, most, noun, isOpen: false });
    this.node = element("button", { type: "button", class: "show-all" });
    this.node.addEventListener("click", () => {
      this.isOpen = !this.isOpen;
      this.update();
      if (!this.isOpen) this.node.scrollIntoView({ block: "nearest" });
    });
  }

  /** Call this after the list's children have changed. */
  update() {
    const { list, most, noun, isOpen, node } = this, count = list.children.length;
    [...list.children].forEach((item, index) => item.classList.toggle("further", !isOpen && index >= most));
    show(node, count > most);
    node.ariaExpanded = isOpen;
    setText(node, isOpen ? `Show only the first ${most}` : `Show all ${count} ${noun}`);
  }
}

/** Have the browser download this content as a file. */
export function saveFile(blob, name) {
  const address = URL.createObjectURL(blob);
  element("a", { href: address, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(address), 60_000);
}
