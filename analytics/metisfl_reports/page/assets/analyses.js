// The results of spec.analyses, and a model's validation. It renders their views (metisfl.api.views), and knows no type of analysis.

import { drawCalibration } from "./calibration.js";
import { drawDecision } from "./decision.js";
import { element, find, show } from "./elements.js";
import { drawForest } from "./forest.js";
import { withDashes } from "./format.js";
import { plotFigure } from "./plot.js";
import { drawSurvival } from "./survival.js";
import { Table } from "./table.js";

const DRAWINGS = { Forest: drawForest, Survival: drawSurvival, Decision: drawDecision, Calibration: ({ bins }, width) => drawCalibration(bins, width) };

export class AnalysesSection {
  static fields = ["analysisViews"];

  update({ analysisViews }) {
    const views = Object.entries(analysisViews ?? {});
    show(find("#analyses"), views.length > 0);
    find("#analyses > div").replaceChildren(...views.map(([name, view]) => analysisArticle(name, view)));
  }
}

/** With a capital letter and a full stop. A first word such as τ² keeps its case. */
const asSentence = (text) => `${text.replace(/^[a-z]/, (letter) => letter.toUpperCase())}.`;

const remark = (text) => element("p", { class: "soft" }, asSentence(text));

function analysisArticle(name, view) {
  const warnings = view.warnings.map(({ reason, message }) => element("li", {}, element("strong", {}, reason), ` ${message}`));
  const blocks = view.blocks.filter(({ replacesFigure }) => !replacesFigure);
  return element("article", {},
    element("h3", {}, name),
    ...[view.heading, ...view.excluded].map(remark),
    warnings.length ? element("ul", { class: "problems" }, ...warnings) : undefined,
    ...blocks.flatMap((block) => blockNodes(name, view, block)));
}

function blockNodes(name, view, block) {
  switch (block.kind) {
    case "Note": return [remark(withDashes(block.text))];
    case "Table": return [resultTable(name, block)];
    case "Bars": return [barChart(block)];
    case "Listing": return [element("pre", { class: "scroll", tabindex: 0, role: "region", "aria-label": name }, block.text)];
    default: return plotNodes(block.part ? `${name}_${block.part}` : name, view, block);
  }
}

/** A plot, and its numbers as a folded table. Its file is passed on without the page, so it repeats the warnings. */
function plotNodes(name, { heading, warnings }, plot) {
  const description = asSentence(heading);
  const notes = [description, plot.caption, ...warnings.map(({ reason, message }) => `${reason}: ${message}.`)];
  const figure = plotFigure(name, `${plot.kind} plot. ${description}`, (width) => DRAWINGS[plot.kind](plot, width), plot.caption, notes);
  if (!plot.table) return [figure];
  return [figure, element("details", {}, element("summary", {}, "The numbers as a table"), resultTable(name, plot.table))];
}

function resultTable(name, { titles, rows }) {
  const [first, ...others] = titles;
  const label = ({ cells, indented }) => ({ text: cells[0], kind: indented ? "level" : "" });
  // Two ranges side by side would make a column very wide.
  const numberText = (text) => withDashes(text).replace(/^(\S+ to \S+) \(/, "$1\n(");
  const table = new Table(first ? `${name}: ${first}` : name);
  table.update([
    { title: first, cell: label },
    ...others.map((title, index) => ({ title: title.replace(" = ", "\u00a0=\u00a0"), number: true, cell: ({ cells }) => numberText(cells[index + 1]) })),
  ], rows, (row) => row);
  // A table without a title for its labels has a column for each group. Like many intervals, that may need the whole width.
  const hasManyIntervals = rows.some(({ cells }) => cells.filter((cell) => cell.includes(" to ")).length > 2);
  table.node.classList.toggle("baseline", !first || hasManyIntervals);
  return table.node;
}

function barChart({ bars, caption }) {
  const cells = bars.flatMap(({ label, value, text }) => [
    element("span", {}, label),
    element("progress", { max: bars[0].value || 1, value, "aria-hidden": "true" }),
    element("span", { class: "number" }, text),
  ]);
  return element("figure", { class: "card" }, element("div", { class: "categories" }, ...cells), element("figcaption", {}, caption));
}
