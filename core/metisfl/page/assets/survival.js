// Kaplan-Meier curves. They have no marks for censored rows, which would show the times of single persons.

import { svgElement } from "./elements.js";
import { columnTitle, countsText, knownText, pText } from "./estimates.js";
import { number } from "./format.js";
import { bottomAxis, LINE_HEIGHT, plotLine, plotLines, plotSeries, plotText, seriesLine, shareAxis, textWidth, wrapped } from "./plot.js";
import { ticks } from "./series.js";

/** More bands would hide each other. */
const MAX_BANDS = 4;
const WITHOUT_TIME = { NotReached: "not reached", Withheld: "withheld" };

export function drawSurvival(result, width) {
  const left = 52, right = width - 16, top = 8, bottom = top + Math.max(200, Math.min(320, 0.5 * width));
  const curves = result.curves.map(knownPoints), isMerged = result.minCount > 1, times = result.times ?? [];
  const end = 1.03 * [...times, ...curves.map((points) => points.at(-1)?.time ?? 0)].reduce((a, b) => Math.max(a, b), 0) || 1;
  const x = (time) => left + (time / end) * (right - left), y = (share) => bottom - share * (bottom - top);
  const title = wrapped(columnTitle(result, result.time), right - left);
  const round = ticks(0, end, Math.min(8, (right - left) / 55)), last = times.at(-1) ?? 0;
  const marks = times.length > 2 ? [0, ...times, ...round.filter((time) => time > last + end / 15)] : round;
  const parts = [
    ...shareAxis(left, top, bottom, "Survival probability"),
    ...bottomAxis(left, right, bottom, marks.map((time) => [x(time), number(time, 6)])),
    ...plotLines(title, (left + right) / 2, bottom + 38, { anchor: "middle" }),
    ...(curves.length > MAX_BANDS ? [] : curves).map((points, index) => plotSeries(index, ...(isMerged ? mergedSteps : survivalBand)(points, x, y))),
    ...curves.map((points, index) => plotSeries(index,
      seriesLine(index, `M${x(0)} ${y(1)}${points.map(({ time, survival }) => (isMerged ? `L${x(time)} ${y(survival)}` : `H${x(time)}V${y(survival)}`)).join("")}`),
      ...(isMerged ? points : []).map(({ time, survival }) => svgElement("circle", { cx: x(time), cy: y(survival), r: points.length > 40 ? 1.5 : 2.5, fill: "currentColor" })))),
  ];
  const inset = width < 480 ? 0 : left;
  let line = bottom + 46 + title.length * LINE_HEIGHT;
  const addText = (text, indent) => {
    const lines = wrapped(text, width - inset - indent);
    parts.push(...plotLines(lines, inset + indent, line));
    line += lines.length * LINE_HEIGHT + 2;
  };
  if (times.length) {
    const rows = result.curves.map((curve) => [knownText(curve.rows), ...times.map((_, index) => riskText(curve.atTimes[index] ?? {}))]);
    const places = [0, ...times].map(x), columns = roomyColumns(places, rows, width);
    parts.push(plotText("At risk after each time", 0, line, { bold: true }));
    rows.forEach((texts, index) => {
      line += LINE_HEIGHT + 1;
      parts.push(svgElement("g", { class: "at-risk" }, plotSeries(index, seriesLine(index, `M0 ${line - 4.5}h24`)),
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

/** What a reader must know to read the figure. */
export function survivalCaption({ curves, minCount, timeStep, medianStep, times }) {
  const hasBands = curves.length <= MAX_BANDS, hasMedians = curves.some(({ median, medianLower }) => (median ?? medianLower) !== undefined);
  const hidesRisk = times?.length && curves.some(({ atTimes }) => !atTimes.length || atTimes.some(({ atRisk }) => atRisk === undefined));
  return [
    minCount > 1 && `For privacy, at least ${minCount} events are merged into one step, and a curve ends before fewer events or rows remain. It is known only at its dots, which the line connects.`,
    hasBands && (minCount > 1 ? "Between two dots, it lies within the shaded box. Bars are 95 % intervals." : "Bands are 95 % intervals."),
    timeStep !== 1 && `Times are rounded up to multiples of ${timeStep}.`,
    hasMedians && medianStep > 0 && `Medians are rounded up, and their intervals outwards, by at most ${medianStep}.`,
    hasMedians && medianStep === undefined && minCount > 1 && "Medians are rounded up.",
    times?.length && "Numbers at risk begin with all rows. Later ones leave out the rows that end exactly at that time, which R includes.",
    hidesRisk && `A range or a dash stands for a number at risk that would reveal a count below ${minCount}.`,
  ].filter(Boolean).join(" ");
}

/** The points of a curve, and the chosen times at which it has not changed, in the order of time. */
function knownPoints({ points, atTimes = [] }) {
  const level = atTimes.filter(({ time, survival }) => survival > 0 && !points.some((point) => point.time === time));
  return [...points, ...level].sort((a, b) => a.time - b.time);
}

/** A box from each point to the next, and a bar for each interval. */
function mergedSteps(points, x, y) {
  const boxes = points.map(({ time, survival }, index) => {
    const before = points[index - 1] ?? { time: 0, survival: 1 };
    return `M${x(before.time)} ${y(before.survival)}H${x(time)}V${y(survival)}H${x(before.time)}Z`;
  });
  const bars = points.filter(({ lower }) => lower !== undefined).map(({ time, lower, upper }) => `M${x(time)} ${y(lower)}V${y(upper)}`);
  return [svgElement("path", { class: "merged", d: boxes.join(""), fill: "currentColor", "fill-opacity": 0.16 }), plotLine(bars.join(""), { opacity: 0.6 })];
}

/** A point's interval holds until the next point. That of the last one is a bar. */
function survivalBand(points, x, y) {
  const known = points.map((point, index) => ({ ...point, until: points[index + 1]?.time })).filter(({ lower, upper }) => lower !== undefined && upper !== undefined);
  const boxes = known.map(({ time, until, lower, upper }) => `M${x(time)} ${y(upper)}H${until === undefined ? x(time) + 5 : x(until)}V${y(lower)}H${x(time)}Z`);
  return [svgElement("path", { class: "band", d: boxes.join(""), fill: "currentColor", "fill-opacity": 0.18 })];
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

export const riskText = ({ atRisk, atRiskLeast, atRiskMost }) =>
  (atRiskLeast === undefined ? knownText(atRisk) : [...new Set([atRiskLeast, atRiskMost])].join("–"));

function medianText({ median, medianStatus, medianLower, medianUpper, medianUpperStatus }) {
  if (median === undefined && medianStatus === undefined) return undefined;
  const interval = medianLower === undefined ? "" : ` (95 % CI ${knownText(medianLower)} to ${WITHOUT_TIME[medianUpperStatus] ?? knownText(medianUpper)})`;
  return `median ${WITHOUT_TIME[medianStatus] ?? knownText(median)}${interval}`;
}

export function curveLabel(result, curve) {
  const facts = [countsText({ row: curve.rows, event: curve.events }), medianText(curve), !curve.points.length && "no point can be shown"];
  return `${result.by === undefined ? "" : `${columnTitle(result, result.by)} = `}${curve.name}: ${facts.filter(Boolean).join(", ")}`;
}

export function logRankTexts({ logRank, stratifiedLogRank }) {
  return [["Log-rank test", logRank], ["Stratified by site", stratifiedLogRank]].filter(([, test]) => test).map(([name, { chiSquare, degreesOfFreedom, p }]) =>
    `${name}: χ² = ${chiSquare.toFixed(2)}, df = ${degreesOfFreedom}, p ${pText(p).replace(/^<?/, (less) => `${less || "="} `)}`);
}
