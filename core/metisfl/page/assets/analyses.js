// The results of spec.analyses: a table or a figure for each.

import { element, find, show } from "./elements.js";
import { countsText, estimateText, intervalText, pText } from "./estimates.js";
import { drawForest, effectsOf } from "./forest.js";
import { decimals, number, plural, sentence } from "./format.js";
import { plotFigure } from "./plot.js";
import { drawSurvival, logRankTexts, MAX_BANDS } from "./survival.js";
import { Table } from "./table.js";

const MAX_FEATURES = 20;
const VIEWS = { Table: baselineView, Glm: regressionView, Cox: regressionView, KaplanMeier: survivalView, BoostedTrees: treesView };

export class AnalysesSection {
  static fields = ["analyses"];

  update({ analyses }) {
    const results = Object.entries(analyses ?? {});
    show(find("#analyses"), results.length > 0);
    find("#analyses > div").replaceChildren(...results.map(([name, result]) => {
      const [description, ...content] = (VIEWS[result.type] ?? customView)(result, name);
      const problems = (result.problems ?? []).map(({ reason, message }) => element("li", {}, element("strong", {}, reason), ` ${message}`));
      return element("article", {}, element("h3", {}, name), element("p", { class: "soft" }, description),
        problems.length ? element("ul", { class: "problems" }, ...problems) : undefined, ...content);
    }));
  }
}

const describeResult = (what, counts) => sentence([what, countsText(counts)].filter(Boolean).join(": "));

/** `columns`: [title, cell]. All but the first are numbers. */
function resultTable(label, columns, items) {
  const table = new Table(label);
  table.update(columns.map(([title, cell], index) => ({ title, cell, number: index > 0 })), items, (item) => item);
  return table.node;
}

const asDetails = (summary, table) => element("details", {}, element("summary", {}, summary), table);

function baselineView({ by, rows, minCount, groups, characteristics }, name) {
  const description = describeResult(`Baseline characteristics${by === undefined ? "" : ` by ${by}`}`, { row: rows });
  if (!groups.length) return [description];
  const lines = characteristics.flatMap((line, index) => {
    const heading = line.kind !== "Number" && characteristics[index - 1]?.column !== line.column;
    return heading ? [{ label: `${line.column}, n (%)` }, line] : [line];
  });
  const label = ({ label, column, kind, value }) =>
    label ?? (kind === "Number" ? `${column}, mean (SD)` : { text: kind === "Missing" ? "missing" : value, kind: kind === "Missing" ? "level soft" : "level" });
  const table = resultTable(name, [
    ["", label],
    ...groups.map((group, index) => [
      group.rows === undefined ? group.name : `${group.name} (n\u00a0=\u00a0${group.rows})`,
      ({ kind, cells }) => cells && baselineCell(kind, cells[index]),
    ]),
  ], lines);
  const hides = characteristics.some(({ kind, cells }) => cells.some((cell) => baselineCell(kind, cell) === "–"));
  return [description, table, hides ? element("p", { class: "soft" }, `– is unknown, or would reveal a count below ${minCount}.`) : undefined];
}

function baselineCell(kind, { count, percent, mean, deviation, rounded }) {
  // Zeros after a rounded value would look like known digits.
  if (rounded) return `≈${Number(estimateText(mean))} (${Number(estimateText(deviation))})`;
  if (kind === "Number") return mean === undefined ? "–" : `${estimateText(mean)} (${estimateText(deviation)})`;
  return count === undefined ? "–" : `${count}${percent === undefined ? "" : ` (${percent.toFixed(1)})`}`;
}

function regressionView(result, name) {
  const { method, outcome, rows, events, terms, ratioName } = result;
  const description = describeResult(`${method}; outcome ${outcome}`, { row: rows, event: events });
  if (!terms.length) return [description];
  const table = resultTable(name, [
    ["term", (term) => term.name],
    ["coefficient", ({ estimate }) => (estimate === undefined ? "not estimable" : number(estimate))],
    ["standard error", ({ standardError }) => standardError && number(standardError)],
    [`${ratioName?.toLowerCase() ?? "coefficient"} (95 % CI)`, (term) => term.estimate === undefined ? ""
      : ratioName ? intervalText(term.ratio, term.ratioLower, term.ratioUpper) : intervalText(term.estimate, term.lower, term.upper)],
    ["p", ({ p }) => pText(p)],
  ], terms);
  if (!effectsOf(result).length) return [description, table];
  const caption = "All terms are in one model. For a number, the estimate is for an increase by 1.";
  return [description, plotFigure(name, `Forest plot. ${description}`, (width) => drawForest(result, width), caption), asDetails("All coefficients as a table", table)];
}

function survivalView(result, name) {
  const { event, by, rows, minCount, timeStep, curves: groups } = result;
  const description = describeResult(`Kaplan-Meier estimate; event ${event}${by === undefined ? "" : `; by ${by}`}`, { row: rows });
  const points = groups.flatMap((group) => group.points.map((point) => ({ ...point, group: group.name })));
  if (!points.length) return [description, ...logRankTexts(result).map((text) => element("p", {}, text))];
  const caption = [
    groups.length <= MAX_BANDS && "Bands are 95 % intervals.",
    timeStep !== 1 && `Times are counted in cells of ${timeStep}.`,
    minCount > 1 && `A step combines at least ${minCount} events, so a curve is exact at its steps and too high between them. It ends before fewer events or rows remain.`,
  ].filter(Boolean).join(" ");
  const table = resultTable(name, [
    [by ?? "group", ({ group }) => group],
    [result.time, ({ time }) => number(time, 6)],
    ["survival (95 % CI)", ({ survival, lower, upper }) => intervalText(survival, lower, upper)],
    ["events", ({ events }) => events ?? "–"],
    ["still at risk", ({ atRisk }) => atRisk ?? "–"],
  ], points);
  return [description, plotFigure(name, description, (width) => drawSurvival(result, width), caption), asDetails("Steps and numbers at risk as a table", table)];
}

function treesView({ outcome, trees, rows, heldOutRows, metrics, importance }) {
  const description = describeResult(`${plural(trees, "boosted tree")}; outcome ${outcome}`, { "training row": rows, "held-out row": heldOutRows });
  const measured = Object.entries(metrics).map(([metric, value]) => `${metric} ${decimals(value)}`).join(" · ");
  const features = Object.entries(importance).sort((a, b) => b[1] - a[1]).slice(0, MAX_FEATURES);
  if (!features.length) return [description];
  const bars = features.flatMap(([feature, share]) => [
    element("span", {}, feature),
    element("progress", { max: features[0][1] || 1, value: share, "aria-hidden": "true" }),
    element("span", { class: "number" }, `${(100 * share).toFixed(1)} %`),
  ]);
  return [description, element("figure", { class: "card" }, measured ? element("p", {}, `On the held-out rows: ${measured}`) : undefined,
    element("div", { class: "categories" }, ...bars),
    element("figcaption", {}, "The most important features, by their share of the gain of all splits."))];
}

/** Also for types that a later release has added. */
function customView(result, name) {
  const text = JSON.stringify(result.values ?? result, null, 2);
  return ["What the analysis has returned.", element("pre", { class: "scroll", tabindex: 0, role: "region", "aria-label": name }, text)];
}
