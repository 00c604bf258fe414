// Kaplan-Meier curves. They have no marks for censored rows, which would show the times of single persons.

import { svgElement } from "./elements.js";
import { number, withDashes } from "./format.js";
import { bottomAxis, LINE_HEIGHT, plotLines, plotSeries, plotText, seriesLine, shareAxis, textWidth, wrapped } from "./plot.js";
import { ticks } from "./series.js";

export function drawSurvival(plot, width) {
  const names = plot.curves.map(({ name }) => name), nameWidth = Math.max(...names.map((name) => textWidth(name)));
  const hasNames = names.length > 1 && nameWidth < width / 6;
  const left = hasNames ? 56 + nameWidth : 52, right = width - 16, top = 8, bottom = top + Math.max(200, Math.min(320, 0.5 * width));
  const curves = plot.curves.map(({ steps }) => steps), times = plot.times;
  const end = 1.03 * [...times, ...curves.map((points) => points.at(-1)?.time ?? 0)].reduce((a, b) => Math.max(a, b), 0) || 1;
  const x = (time) => left + (time / end) * (right - left), y = (share) => bottom - share * (bottom - top);
  const title = wrapped(plot.timeTitle, right - left);
  const round = ticks(0, end, Math.min(8, (right - left) / 55)), last = times.at(-1) ?? 0;
  const marks = times.length > 2 ? [0, ...times, ...round.filter((time) => time > last + end / 15)] : round;
  const parts = [
    ...shareAxis(left, top, bottom, "Survival probability"),
    ...bottomAxis(left, right, bottom, marks.map((time) => [x(time), number(time, 6)])),
    ...plotLines(title, (left + right) / 2, bottom + 38, { anchor: "middle" }),
    ...(plot.hasBands ? curves : []).map((points, index) => plotSeries(index, ...survivalBand(points, x, y))),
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
    const rows = plot.curves.map(({ atRisk }) => atRisk.map(withDashes));
    const places = [0, ...times].map(x), columns = roomyColumns(places, rows, width);
    parts.push(plotText(plot.atRiskTitle, 0, line, { bold: true }));
    rows.forEach((texts, index) => {
      line += LINE_HEIGHT + 1;
      parts.push(svgElement("g", { class: "at-risk" }, plotSeries(index, seriesLine(index, `M0 ${line - 4.5}h24`)),
        hasNames ? plotText(names[index], 30, line) : undefined,
        ...columns.map((column) => plotText(texts[column], places[column], line, { anchor: "middle" }))));
    });
    line += LINE_HEIGHT + 10;
  }
  plot.curves.forEach((curve, index) => {
    parts.push(plotSeries(index, seriesLine(index, `M${inset} ${line - 4.5}h28`)));
    addText(curve.legend, 36);
  });
  for (const text of plot.tests) addText(text, 0);
  return { height: line - LINE_HEIGHT + 4, parts };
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
