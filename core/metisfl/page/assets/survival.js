// Kaplan-Meier curves. They have no marks for censored rows, which would show the times of single persons.

import { svgElement } from "./elements.js";
import { columnTitle, countsText, knownText, marked, pText, rangeText, ROUNDED_COUNTS, statisticText, valueTitle } from "./estimates.js";
import { number } from "./format.js";
import { bottomAxis, LINE_HEIGHT, plotLines, plotSeries, plotText, seriesLine, shareAxis, textWidth, wrapped } from "./plot.js";
import { ticks } from "./series.js";

/** More bands would hide each other. */
const MAX_BANDS = 4;
const WITHOUT_TIME = { NotReached: "not reached", Withheld: "withheld" };

export function drawSurvival(result, width) {
  const names = result.curves.map((curve) => curveName(result, curve)), nameWidth = Math.max(...names.map((name) => textWidth(name)));
  const hasNames = names.length > 1 && nameWidth < width / 6;
  const left = hasNames ? 56 + nameWidth : 52, right = width - 16, top = 8, bottom = top + Math.max(200, Math.min(320, 0.5 * width));
  const curves = result.curves.map(drawnPoints), times = result.times ?? [];
  const end = 1.03 * [...times, ...curves.map((points) => points.at(-1)?.time ?? 0)].reduce((a, b) => Math.max(a, b), 0) || 1;
  const x = (time) => left + (time / end) * (right - left), y = (share) => bottom - share * (bottom - top);
  const title = wrapped(timeTitle(result), right - left);
  const round = ticks(0, end, Math.min(8, (right - left) / 55)), last = times.at(-1) ?? 0;
  const marks = times.length > 2 ? [0, ...times, ...round.filter((time) => time > last + end / 15)] : round;
  const parts = [
    ...shareAxis(left, top, bottom, "Survival probability"),
    ...bottomAxis(left, right, bottom, marks.map((time) => [x(time), number(time, 6)])),
    ...plotLines(title, (left + right) / 2, bottom + 38, { anchor: "middle" }),
    ...(curves.length > MAX_BANDS ? [] : curves).map((points, index) => plotSeries(index, ...survivalBand(points, x, y))),
    ...curves.map((points, index) => plotSeries(index,
      seriesLine(index, `M${x(0)} ${y(1)}${points.map(({ time, survival }) => `H${x(time)}V${y(survival)}`).join("")}`))),
  ];
  const inset = width < 480 ? 0 : left;
  let line = bottom + 46 + title.length * LINE_HEIGHT;
  const addText = (text, indent) => {
    const lines = wrapped(text, width - inset - indent);
    parts.push(...plotLines(lines, inset + indent, line));
    line += lines.length * LINE_HEIGHT + 2;
  };
  if (times.length) {
    const rows = result.curves.map((curve) => [knownText(curve.rows), ...times.map((_, index) => riskText(result, curve.atTimes[index] ?? {}))]);
    const places = [0, ...times].map(x), columns = roomyColumns(places, rows, width);
    parts.push(plotText(riskTitle(result), 0, line, { bold: true }));
    rows.forEach((texts, index) => {
      line += LINE_HEIGHT + 1;
      parts.push(svgElement("g", { class: "at-risk" }, plotSeries(index, seriesLine(index, `M0 ${line - 4.5}h24`)),
        hasNames ? plotText(names[index], 30, line) : undefined,
        ...columns.map((column) => plotText(texts[column], places[column], line, { anchor: "middle" }))));
    });
    line += LINE_HEIGHT + 10;
  }
  result.curves.forEach((curve, index) => {
    parts.push(plotSeries(index, seriesLine(index, `M${inset} ${line - 4.5}h28`)));
    addText(curveLabel(result, curve), 36);
  });
  for (const text of logRankTexts(result)) addText(text, 0);
  return { height: line - LINE_HEIGHT + 4, parts };
}

export const curveName = (result, { name }) => valueTitle(result, result.by, name);

/** A column that has a unit but no label is called by its role: `Time (days)`. */
export function timeTitle(result) {
  const { label, unit } = result.labels?.[result.time] ?? {};
  return label === undefined && unit !== undefined ? `Time (${unit})` : columnTitle(result, result.time);
}

/** A median in the legend would contradict a curve from rounded counts, which crosses one half at another time. */
export const isDrawnRounded = ({ curves }) => curves.some(({ roundedEvents }) => roundedEvents !== undefined);

/** What a reader must know to read the figure. */
export function survivalCaption(result) {
  const { curves, minCount, timeStep, times, forPublication } = result;
  const hidesRisk = times?.length && curves.some(({ atTimes }) => !atTimes.length || atTimes.some((at) => riskText(result, at) === "–"));
  const fromRoundedCounts = isDrawnRounded(result);
  const error = Math.max(...curves.map(({ roundingError = 0 }) => roundingError));
  return [
    curves.length <= MAX_BANDS && "Bands are 95 % intervals.",
    fromRoundedCounts && "For privacy, curves and bands are drawn from rounded counts, and end where few rows remain. Quote the estimates in the tables.",
    forPublication && ROUNDED_COUNTS,
    fromRoundedCounts && !forPublication && "Counts with ≈ are rounded to multiples of 5.",
    minCount > 1 && !fromRoundedCounts && `For privacy, at least ${minCount} events are merged into one step, so a curve is too high just before each step.`,
    error > 0 && `Rounding moves the curves by at most ${number(100 * error)} percentage points.`,
    error > 0 && "Steps are delayed to round times, so a curve can be further off just before a step.",
    timeStep !== 1 && `Times are rounded up to multiples of ${timeStep}.`,
    !fromRoundedCounts && medianNote(result),
    times?.length && !countsBefore(result) && "Numbers at risk begin with all rows. Later ones leave out the rows that end exactly at that time, which R includes.",
    hidesRisk && `A dash stands for a number at risk that would reveal a count below ${minCount}.`,
  ].filter(Boolean).join(" ");
}

export function medianNote({ curves, medianStep, minCount, forPublication }) {
  if (curves.every(({ median, medianLower }) => (median ?? medianLower) === undefined)) return "";
  if (medianStep === undefined) return minCount > 1 ? "Medians are rounded up." : "";
  if (medianStep === 0) return "";
  if (forPublication) return `Each median is within its range, and its interval is rounded outwards by at most ${medianStep}.`;
  return `Medians are rounded up, and their intervals outwards, by at most ${medianStep}.`;
}

/** The steps from rounded counts, which are finer than the exact ones. Otherwise, all known points in the order of time. */
export function drawnPoints({ points, roundedPoints = [], atTimes = [] }) {
  if (roundedPoints.length) return roundedPoints;
  const level = atTimes.filter(({ time, survival }) => survival > 0 && !points.some((point) => point.time === time));
  return [...points, ...level].sort((a, b) => a.time - b.time);
}

/** A point's interval holds until the next point. That of the last one is a bar. */
function survivalBand(points, x, y) {
  const known = points.map((point, index) => ({ ...point, until: points[index + 1]?.time })).filter(({ lower, upper }) => lower !== undefined && upper !== undefined);
  const boxes = known.map(({ time, until, lower, upper }) => `M${x(time)} ${y(upper)}H${until === undefined ? x(time) + 5 : x(until)}V${y(lower)}H${x(time)}Z`);
  return [svgElement("path", { class: "band", d: boxes.join(""), fill: "currentColor", "fill-opacity": 0.13 })];
}

/** The indices of the columns of texts that fit into the width, and do not touch the one before. */
function roomyColumns(places, rows, width) {
  let free = -Infinity;
  return [...places.keys()].filter((column) => {
    const half = Math.max(...rows.map((texts) => textWidth(texts[column]))) / 2;
    if (places[column] - half < free || places[column] + half > width) return false;
    free = places[column] + half + 6;
    return true;
  });
}

/** Results of releases before 0.5.0 only have the numbers at risk after each time. */
const countsBefore = ({ curves }) => curves.some(({ atTimes = [] }) => atTimes.some(({ atRiskBefore }) => atRiskBefore !== undefined));

export const riskTitle = (result) => (countsBefore(result) ? "Number at risk" : "At risk after each time");

export const riskText = (result, { atRisk, atRiskBefore, atRiskRounded }) =>
  (countsBefore(result) ? marked(result, atRiskRounded, knownText(atRiskBefore)) : knownText(atRisk));

/** `200 (95 % CI 150 to not reached)`, or nothing for a result that says nothing about its median. */
export function medianText({ forPublication, medianStep }, { median, medianStatus, medianLower, medianUpper, medianUpperStatus }) {
  if (median === undefined && medianStatus === undefined) return undefined;
  const time = forPublication && medianStep && median ? rangeText(Math.max(median - medianStep, 0), median) : knownText(median);
  const interval = medianLower === undefined ? "" : ` (95 % CI ${knownText(medianLower)} to ${WITHOUT_TIME[medianUpperStatus] ?? knownText(medianUpper)})`;
  return `${WITHOUT_TIME[medianStatus] ?? time}${interval}`;
}

export function curveLabel(result, curve, withMedian = !isDrawnRounded(result)) {
  const events = curve.events ?? marked(result, curve.roundedEvents !== undefined, curve.roundedEvents);
  const median = withMedian && medianText(result, curve);
  const facts = [countsText({ row: curve.rows, event: events }), median && `median ${median}`, !drawnPoints(curve).length && "no point can be shown"];
  return `${result.by === undefined ? "" : `${columnTitle(result, result.by)} = `}${curveName(result, curve)}: ${facts.filter(Boolean).join(", ")}`;
}

export function logRankTexts(result) {
  const { logRank, stratifiedLogRank } = result;
  return [["Log-rank test", logRank], ["Stratified by site", stratifiedLogRank]].filter(([, test]) => test).map(([name, { chiSquare, degreesOfFreedom, p }]) =>
    `${name}: χ² = ${statisticText(result, chiSquare)}, df = ${degreesOfFreedom}, p ${pText(result, p).replace(/^<?/, (less) => `${less || "="} `)}`);
}
