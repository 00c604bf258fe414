// The results of spec.analyses: a table or a figure for each.

import { element, find, show } from "./elements.js";
import { coefficientText, columnTitle, countsText, estimateText, featureTitle, intervalText, knownText, levelTitle, marked } from "./estimates.js";
import { noEstimateText, pText, rangeText, ROUNDED_COUNTS, statisticText, survivalText, termNameTitle, termTitle, valueTitle } from "./estimates.js";
import { excludedTexts } from "./flow.js";
import { drawForest, effectsOf } from "./forest.js";
import { decimals, number, plural, sentence } from "./format.js";
import { plotFigure } from "./plot.js";
import { curveLabel, curveName, drawnPoints, drawSurvival, isDrawnRounded, logRankTexts, medianNote, medianText } from "./survival.js";
import { riskText, riskTitle, survivalCaption, timeTitle } from "./survival.js";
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
        ...excludedTexts(result).map((text) => element("p", { class: "soft" }, text)),
        problems.length ? element("ul", { class: "problems" }, ...problems) : undefined, ...content, ...modelDetails(result, name));
    }));
  }
}

const describeResult = (what, counts) => sentence([what, countsText(counts)].filter(Boolean).join(": "));

const roundedRows = (result) => marked(result, result.roundedRows !== undefined, result.roundedRows);

/** The column, with the value that is modelled if it has two. */
function eventTitle(result, column) {
  if (result.eventValue === undefined) return columnTitle(result, column);
  const [event, reference] = [result.eventValue, result.eventReference].map((value) => valueTitle(result, column, value));
  return `${columnTitle(result, column)} = ${event} against ${reference}`;
}

/** All that the page says around a figure, for its file. */
const figureNotes = ({ problems = [] }, description, caption) => [description, caption, ...problems.map(({ reason, message }) => `${reason}: ${message}.`)];

/** `columns`: [title, cell]. All but the first are numbers. */
function resultTable(label, columns, items) {
  const table = new Table(label);
  table.update(columns.map(([title, cell], index) => ({ title, cell, number: index > 0 })), items, (item) => item);
  return table.node;
}

const asDetails = (summary, table) => element("details", {}, element("summary", {}, summary), table);

const weighted = ({ weighting }) => (weighting ? `, weighted (${weighting.estimand})` : "");
const smdText = (value) => value?.toFixed(2) ?? "–";

const TIME_SCALES = {
  PooledCurve: "Time is transformed by a rounded Kaplan-Meier curve of all sites, so p is close to R's cox.zph.",
  SiteCurves: "Time is transformed by each site's own Kaplan-Meier curve, so p differs from R's cox.zph.",
  Pieces: "Time is the rank of the baseline's piece, so p differs from R's cox.zph.",
};

/** The tables below a result: its weighted cells, heterogeneity, tests of proportional hazards, and balance. */
function modelDetails(result, name) {
  const { groups = [], characteristics = [], heterogeneity = [], proportionalHazards = [], weighting, ratioName } = result;
  const table = (title, label, columns, items) => (items.length ? resultTable(`${name}: ${title}`, [[title, label], ...columns], items) : undefined);
  const level = (line) => levelTitle(result, line);
  const weightedCell = ({ kind }, cell) => (kind === "Number" ? baselineCell(result, kind, cell) : cell.percent?.toFixed(1) ?? "–");
  return [
    table("after weighting", (line) => `${level(line)}, ${line.kind === "Number" ? "mean (SD)" : "%"}`, [
      ...groups.map((group, index) => [valueTitle(result, result.by, group.name), (line) => weightedCell(line, line.weightedCells[index])]),
      ...(groups.length > 1 ? [["SMD", ({ weightedDifference }) => smdText(weightedDifference)]] : []),
    ], characteristics.filter(({ kind, weightedCells }) => kind !== "Missing" && weightedCells?.length)),
    table("heterogeneity", ({ term }) => termNameTitle(result, term), [
      ["sites", ({ sites }) => String(sites)],
      ["I²", ({ iSquared }) => `${iSquared.toFixed(1)} %`],
      ["τ²", ({ tauSquared }) => coefficientText(result, tauSquared)],
      ["p", ({ p }) => pText(result, p)],
      [`random-effects ${ratioName?.toLowerCase() ?? "coefficient"} (95 % CI)`,
        (each) => (ratioName ? intervalText(result, each.ratio, each.ratioLower, each.ratioUpper) : intervalText(result, each.estimate, each.lower, each.upper))],
    ], heterogeneity),
    heterogeneity.length && ratioName
      ? element("p", { class: "soft" }, "A site at which a group has no events contributes Firth's estimate, unless a warning says it is left out.")
      : undefined,
    table("test of proportional hazards", ({ term }) => termNameTitle(result, term ?? "all terms"), [
      ["χ²", ({ chiSquare, rounded }) => (rounded ? `≈${chiSquare}` : statisticText(result, chiSquare))],
      ["df", ({ degreesOfFreedom }) => String(degreesOfFreedom)],
      ["p", ({ p, rounded }) => (rounded && p >= 0.001 ? `≈${p}` : pText(result, p))],
    ], proportionalHazards),
    proportionalHazards[0]?.timeScale && element("p", { class: "soft" }, TIME_SCALES[proportionalHazards[0].timeScale]),
    weighting && element("p", { class: "soft" }, `${weighting.estimand} weights for ${level({ column: weighting.treatment, value: weighting.treatedValue })} from ${weighting.model}: `
      + `${weighting.effectiveTreated.toFixed(0)} treated and ${weighting.effectiveUntreated.toFixed(0)} untreated effective rows. Counts are not weighted.`),
    table("balance", level, [["SMD before", ({ before }) => smdText(before)], ["SMD after", ({ after }) => smdText(after)]], weighting?.balance ?? []),
  ];
}

function baselineView(result, name) {
  const { by, rows, sites, minCount, groups, characteristics } = result;
  const description = describeResult(`Baseline characteristics${by === undefined ? "" : ` by ${columnTitle(result, by)}`}`, { row: rows ?? roundedRows(result), site: sites });
  if (!groups.length) return [description];
  const hasTotal = characteristics.some(({ total }) => total);
  const columns = groups.map((group) => ({ ...group, name: valueTitle(result, by, group.name) }));
  if (hasTotal) columns.push({ name: "Total", rows });
  const lines = characteristics.flatMap((line, index) => {
    const title = columnTitle(result, line.column), cells = hasTotal ? [...line.cells, line.total] : line.cells;
    const own = { texts: cells.map((cell) => baselineCell(result, line.kind, cell)), difference: differenceText(result, line) };
    if (line.kind === "Number") {
      return [{ ...own, label: `${title}, mean (SD)` }, ...(line.hasMedian ? [{ label: `${title}, ${quartilesTitle(cells)}`, texts: cells.map(quartilesText) }] : [])];
    }
    const label = line.kind === "Missing" ? { text: "missing", kind: "level soft" } : { text: valueTitle(result, line.column, line.value), kind: "level" };
    return [...(characteristics[index - 1]?.column === line.column ? [] : [{ label: `${title}, n (%)`, texts: [] }]), { ...own, label }];
  });
  const table = resultTable(name, [
    ["", ({ label }) => label],
    ...columns.map((group, index) => [group.rows === undefined ? group.name : `${group.name} (n\u00a0=\u00a0${group.rows})`, ({ texts }) => texts[index]]),
    ...(hasTotal ? [["SMD", ({ difference }) => difference]] : []),
  ], lines);
  table.classList.add("baseline");
  const shows = (sign) => lines.some(({ texts }) => texts.some((text) => text.includes(sign)));
  const notes = [
    shows("–") && `– is unknown, or would reveal a count below ${minCount}.`,
    shows("≈") && "≈ is rounded, so that no small count follows from it.",
    result.forPublication && `${ROUNDED_COUNTS} Percentages are those of the true counts.`,
    characteristics.some(({ cells }) => cells.some(({ percentMost, meanMost }) => (percentMost ?? meanMost) !== undefined))
      && "A range in place of a mean, percentage or SMD contains the true value, which could reveal a small count.",
    characteristics.some(({ hasMedian }) => hasMedian) && "Medians and quartiles are rounded, by about a twentieth of their distance at most.",
    hasTotal && "SMD: the largest standardised mean difference between two groups.",
  ].filter(Boolean).join(" ");
  return [description, table, notes ? element("p", { class: "soft" }, notes) : undefined];
}

function differenceText(result, { standardisedDifference, differenceLeast, differenceMost, cells }) {
  if (standardisedDifference !== undefined) return marked(result, cells.some(({ rounded }) => rounded), standardisedDifference.toFixed(2));
  if (differenceLeast !== undefined) return rangeText(differenceLeast, differenceMost, 2);
  // If nothing is hidden, groups differ without variance, which is the largest imbalance.
  const known = cells.filter(({ percent, deviation }) => (percent ?? deviation) !== undefined);
  return known.length > 1 && cells.every((cell) => known.includes(cell) || cell.count === 0) ? "∞" : "–";
}

/** Names a step of 10 or more, because the zeros that it leaves would look like known digits. */
function quartilesTitle(cells) {
  const step = Math.max(...cells.map(({ quartileStep = 0 }) => quartileStep));
  return step < 10 ? "median (Q1 to Q3)" : `median (Q1 to Q3), rounded to ${knownText(step)} or finer`;
}

const quartilesText = ({ median, lowerQuartile, upperQuartile, quartileStep }) =>
  (quartileStep === undefined ? "–" : `${knownText(median)} (${knownText(lowerQuartile)} to ${knownText(upperQuartile)})`);

const baselineCell = (result, kind, cell) => (kind === "Number" ? momentsText(result, cell) : shareText(result, cell));

function shareText(result, { count, percent, percentLeast, percentMost, rounded }) {
  if (count === undefined) return "–";
  const text = marked(result, rounded, String(count));
  if (percent !== undefined) return `${text} (${percent.toFixed(1)})`;
  return percentLeast === undefined ? text : `${text} (${rangeText(percentLeast, percentMost, 1)})`;
}

function momentsText(result, { mean, deviation, meanLeast, meanMost, deviationLeast, deviationMost, rounded }) {
  if (mean === undefined) return meanLeast === undefined ? "–" : `${rangeText(meanLeast, meanMost)}\n(${rangeText(deviationLeast, deviationMost)})`;
  // Zeros after a rounded value would look like known digits.
  if (rounded && !result.forPublication) return `≈${knownText(mean)} (${knownText(deviation)})`;
  return `${estimateText(result, mean)} (${estimateText(result, deviation)})`;
}

function regressionView(result, name) {
  const { method, outcome, rows, events, sites, terms, ratioName } = result;
  // A row of a count can have several events.
  const isCount = result.family === "Poisson" && result.eventValue === undefined;
  const counts = { row: rows, person: result.persons, event: isCount ? result.eventSum : events, site: sites };
  const description = describeResult(`${method}${weighted(result)}; outcome ${eventTitle(result, outcome)}`, counts);
  if (!terms.length) return [description];
  const table = resultTable(name, [
    ["term", (term) => termTitle(result, term)],
    ["coefficient", (term) => (term.estimate === undefined ? noEstimateText(result, term) : coefficientText(result, term.estimate))],
    ["standard error", ({ standardError }) => standardError && coefficientText(result, standardError)],
    [`${ratioName?.toLowerCase() ?? "coefficient"} (95 % CI)`, (term) => term.estimate === undefined ? ""
      : ratioName ? intervalText(result, term.ratio, term.ratioLower, term.ratioUpper) : intervalText(result, term.estimate, term.lower, term.upper)],
    ["p", ({ p }) => pText(result, p)],
  ], terms);
  if (!effectsOf(result).length) return [description, table];
  const caption = "All terms are in one model. For a numeric column, the estimate is for an increase by 1."
    + (result.forPublication ? ` ${ROUNDED_COUNTS}` : "")
    + (terms.some(({ entry, isSpline }) => entry && !isSpline) ? " A term that is part of an interaction has its effect where the other parts are 0 or the reference." : "")
    + (terms.some(({ isSpline }) => isSpline) ? " The coefficients of splines are only in the table." : "");
  const figure = plotFigure(name, `Forest plot. ${description}`, (width) => drawForest(result, width), caption, figureNotes(result, description, caption));
  return [description, figure, asDetails("All coefficients as a table", table)];
}

function survivalView(result, name) {
  const { event, by, rows, sites, curves } = result, group = by === undefined ? "group" : columnTitle(result, by);
  const description = describeResult(`Kaplan-Meier estimate${weighted(result)}; event ${eventTitle(result, event)}${by === undefined ? "" : `; by ${group}`}`, { row: rows ?? roundedRows(result), site: sites });
  const [points, chosen] = ["points", "atTimes"].map((field) => curves.flatMap((curve) => (curve[field] ?? []).map((each) => ({ ...each, group: curveName(result, curve) }))));
  if (!curves.some((curve) => drawnPoints(curve).length)) return [description, ...[...curves.map((curve) => curveLabel(result, curve, true)), ...logRankTexts(result)].map((text) => element("p", {}, text))];
  const table = (label, items, ...others) => resultTable(`${name}: ${label}`, [
    [group, (item) => item.group],
    [timeTitle(result), ({ time }) => number(time, 6)],
    ["survival (95 % CI)", (item) => marked(result, item.rounded, survivalText(result, item))],
    ...others,
  ], items);
  const counts = result.forPublication ? [] : [["events", ({ events }) => knownText(events)], ["at risk after it", ({ atRisk }) => knownText(atRisk)]];
  const caption = survivalCaption(result);
  return [
    description,
    plotFigure(name, description, (width) => drawSurvival(result, width), caption, figureNotes(result, description, caption)),
    ...(isDrawnRounded(result) ? medianTable(result, name, group) : []),
    chosen.length ? table("chosen times", chosen, [riskTitle(result).toLowerCase(), (item) => riskText(result, item)]) : undefined,
    chosen.some(({ survival, survivalMost }) => survival === undefined && survivalMost !== undefined)
      ? element("p", { class: "soft" }, "A range contains the true estimate, which could reveal a small number of events. It is not a confidence interval.")
      : undefined,
    asDetails("All exact points as a table", table("steps", points, ...counts)),
  ];
}

function medianTable(result, name, group) {
  const table = resultTable(`${name}: medians`, [
    [group, (curve) => curveName(result, curve)],
    [`${timeTitle(result)}, median`, (curve) => medianText(result, curve) ?? "–"],
  ], result.curves);
  const note = medianNote(result);
  return [table, note ? element("p", { class: "soft" }, note) : undefined];
}

function treesView(result) {
  const { outcome, trees, rows, heldOutRows, sites, metrics, importance } = result;
  const counts = { "training row": rows, "held-out row": heldOutRows, site: sites };
  const description = describeResult(`${plural(trees, "boosted tree")}; outcome ${eventTitle(result, outcome)}`, counts);
  const metricText = (value) => (result.forPublication ? estimateText(result, value) : decimals(value));
  const measured = Object.entries(metrics).map(([metric, value]) => `${metric} ${metricText(value)}`).join(" · ");
  const quality = measured ? element("p", {}, `On the held-out rows: ${measured}`) : undefined;
  const features = Object.entries(importance).sort((a, b) => b[1] - a[1]).slice(0, MAX_FEATURES);
  if (!features.length) return [description, quality];
  const count = Object.keys(importance).length;
  const which = features.length < count ? `The ${features.length} most important of ${count} features` : "The features";
  const bars = features.flatMap(([feature, share]) => [
    element("span", {}, featureTitle(result, feature)),
    element("progress", { max: features[0][1] || 1, value: share, "aria-hidden": "true" }),
    element("span", { class: "number" }, `${(100 * share).toFixed(1)} %`),
  ]);
  return [description, element("figure", { class: "card" }, quality,
    element("div", { class: "categories" }, ...bars),
    element("figcaption", {}, `${which}, by their share of the gain of all splits.`))];
}

/** Also for types that a later release has added. */
function customView(result, name) {
  const text = JSON.stringify(result.values ?? result, null, 2);
  return ["What the analysis has returned.", element("pre", { class: "scroll", tabindex: 0, role: "region", "aria-label": name }, text)];
}
