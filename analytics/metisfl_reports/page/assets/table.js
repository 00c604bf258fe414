// A table that is updated in place, so that focus and selection survive.

import { element, setText, ShowAll } from "./elements.js";

/** The pixels of A4 between margins of 16 mm. */
const PAPER_WIDTH = 670;
const FIRST_ROWS = 25;
const TEXTS = new Intl.Collator(undefined, { numeric: true });

/**
 * Columns are {title, number, kind, cell}. `number` aligns to the right, and `kind` is a class of the cells.
 * `cell(item)` returns a text, or {text, kind, title} with a class and a tooltip. With `create(item)` instead, the
 * column holds an element, which is made once for each row.
 */
export class Table {
  constructor(label) {
    this.head = element("tr");
    this.body = element("tbody");
    const table = element("table", {}, element("thead", {}, this.head), this.body);
    this.node = element("div", { class: "scroll", tabindex: 0, role: "region", "aria-label": label }, table);
    this.rows = new Map();
    this.header = "";
  }

  /** Show a row for each item; `keyOf(item)` tells which row it had before. */
  update(columns, items, keyOf) {
    const header = JSON.stringify(columns.map((column) => [column, Boolean(column.create)]));
    if (header !== this.header) {
      this.header = header;
      this.rows.clear();
      this.head.replaceChildren(...columns.map((column) => element("th", { scope: "col", class: classOf(column) }, this.heading(column))));
    }
    this.rows = new Map(items.map((item) => {
      const key = keyOf(item), row = this.rows.get(key) ?? createRow(columns, item);
      columns.forEach((column, index) => column.cell && updateCell(row.children[index], column.cell(item)));
      return [key, row];
    }));
    const wanted = [...this.rows.values()], present = this.body.children;
    if (wanted.length !== present.length || wanted.some((row, index) => present[index] !== row)) {
      this.body.replaceChildren(...wanted);
    }
  }

  heading({ title }) {
    return title;
  }
}

/**
 * A table that can be long, and that a click on a title sorts. A column of numbers is sorted by the first number in its
 * texts, unless it has `value(item)`.
 */
export class SortableTable extends Table {
  constructor(label) {
    super(label);
    this.showAll = new ShowAll(this.body, FIRST_ROWS, "rows");
    this.node.append(this.showAll.node);
    this.order = {};
  }

  update(columns, items, keyOf) {
    this.redraw = () => this.update(columns, items, keyOf);
    const { title, sign } = this.order, chosen = columns.find((column) => column.title === title);
    super.update(columns, chosen ? sortedBy(chosen, sign, items) : items, keyOf);
    const direction = sign > 0 ? "ascending" : "descending";
    columns.forEach((column, index) => (this.head.children[index].ariaSort = column === chosen ? direction : null));
    this.showAll.update();
  }

  heading({ title, cell }) {
    if (!cell) return title;
    const button = element("button", { type: "button" }, title);
    button.addEventListener("click", () => {
      this.order = { title, sign: this.order.title === title ? -this.order.sign : 1 };
      this.redraw();
    });
    return button;
  }
}

/** Rows without a number come last in both directions. */
function sortedBy({ cell, number, value }, sign, items) {
  const textOf = (item) => String(fieldsOf(cell(item)).text ?? "");
  if (!number) return items.toSorted((a, b) => sign * TEXTS.compare(textOf(a), textOf(b)));
  const valueOf = value ?? ((item) => parseFloat(textOf(item).replace(/^[≈<]/, "")));
  return items.toSorted((a, b) => isNaN(valueOf(a)) - isNaN(valueOf(b)) || sign * (valueOf(a) - valueOf(b)));
}

const fieldsOf = (cell) => (typeof cell === "object" && cell ? cell : { text: cell });

let openedForPaper = [];

// Paper neither unfolds nor scrolls, so what is folded is opened, and a table that is too wide is printed smaller.
addEventListener("beforeprint", () => {
  document.body.classList.add("printing");
  // The table of all rounds could fill a dozen pages.
  openedForPaper = document.querySelectorAll("details:not([open], #rounds *)");
  for (const details of openedForPaper) details.open = true;
  for (const table of document.querySelectorAll("table")) {
    table.style.width = "min-content";
    table.style.setProperty("--zoom", Math.min(1, PAPER_WIDTH / table.offsetWidth));
    table.style.width = "";
  }
});
addEventListener("afterprint", () => {
  document.body.classList.remove("printing");
  for (const details of openedForPaper) details.open = false;
});

function classOf({ number, kind }) {
  return [number && "number", kind].filter(Boolean).join(" ") || undefined;
}

function createRow(columns, item) {
  return element("tr", {}, ...columns.map((column) =>
    element("td", { class: classOf(column) }, column.create ? column.create(item) : element("span"))));
}

function updateCell(td, cell) {
  const { text, kind = "", title = "" } = fieldsOf(cell);
  const span = td.firstChild;
  setText(span, String(text ?? ""));
  if (span.className !== kind) span.className = kind;
  if (td.title !== title) td.title = title;
}
