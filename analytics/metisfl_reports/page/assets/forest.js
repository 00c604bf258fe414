// Forest plots.

import { svgElement } from "./elements.js";
import { number, withDashes } from "./format.js";
import { bottomAxis, LINE_HEIGHT, plotLine, plotLines, plotSeries, plotText, textWidth, wrapped } from "./plot.js";
import { ticks } from "./series.js";

const MIN_WIDE_FOREST = 560;
const LEVEL_INDENT = 14;
const P_WIDTH = 58;
/** An interval that reaches further ends in an arrow, so that it does not squeeze the others. */
const MAX_RATIO = 1000;

/** On a narrow screen, an interval is drawn below its text, and otherwise between its label and its numbers. */
export function drawForest({ effect, isRatio, neutral: marked, countsTitle, rows: given }, width) {
  const rows = given.map((row) => ({ ...row, counts: withDashes(row.counts), text: withDashes(row.text), indent: row.indented ? LEVEL_INDENT : 0 }));
  const title = `${effect} (95 % CI)`, isWide = width >= MIN_WIDE_FOREST, hasP = rows.some(({ p }) => p);
  const countsWidth = isWide && countsTitle ? 12 + Math.max(textWidth(countsTitle, true), ...rows.map(({ counts }) => textWidth(counts))) : 0;
  if (!isWide) for (const row of rows) row.label += row.counts ? ` (${countsTitle.toLowerCase()} ${row.counts})` : "";
  const textRight = hasP ? width - P_WIDTH : width, textLeft = textRight - Math.max(textWidth(title, true), ...rows.map(({ text }) => textWidth(text)));
  const widest = Math.max(...rows.map(({ label, indent }) => indent + textWidth(label, !indent))) + 1;
  const labelWidth = Math.max(60, Math.min(widest, isWide ? 0.45 * (textLeft - countsWidth) : textLeft - 8));
  const [left, right] = isWide ? [labelWidth + countsWidth + 24, textLeft - 24] : [16, width - 16];
  const neutral = marked ?? (isRatio ? 1 : 0), { x, marks } = forestScale(rows, isRatio, neutral, left, right);
  const parts = [
    plotText(title, textRight, 13, { anchor: "end", bold: true }),
    ...(countsWidth ? [plotText(countsTitle, labelWidth + countsWidth, 13, { anchor: "end", bold: true })] : []),
    plotText(hasP ? "p" : "", width, 13, { anchor: "end", bold: true }),
    plotLine(`M0 21H${width}`),
  ];
  let top = 26;
  for (const row of rows) {
    const lines = wrapped(row.label, labelWidth - row.indent, !row.indent), below = top + lines.length * LINE_HEIGHT + 6;
    const ownLine = !isWide && row.value !== undefined;
    parts.push(svgElement("g", { class: "term" },
      ...plotLines(lines, row.indent, top + 16, { bold: !row.indent }),
      countsWidth && row.counts ? plotText(row.counts, labelWidth + countsWidth, top + 16, { anchor: "end" }) : undefined,
      plotText(row.text, textRight, top + 16, { anchor: "end" }),
      plotText(row.p, width, top + 16, { anchor: "end" }),
      row.value === undefined ? undefined : forestMark(row, x, ownLine ? below + 5 : top + 11.5, left, right),
      ownLine ? plotLine(`M${x(neutral)} ${below - 3}v16`, { class: "neutral", opacity: 0.6 }) : undefined));
    top = below + (ownLine ? 16 : 0);
  }
  if (isWide) parts.push(plotLine(`M${x(neutral)} 21V${top + 4}`, { class: "neutral", "stroke-dasharray": "4 3", opacity: 0.6 }));
  parts.push(...bottomAxis(left, right, top + 4, marks.map((mark) => [x(mark), number(mark)])),
    plotText(isRatio ? `${effect} (log scale)` : effect, (left + right) / 2, top + 42, { anchor: "middle" }));
  return { height: top + 48, parts };
}

function forestScale(rows, isRatio, neutral, left, right) {
  const place = isRatio ? Math.log10 : Number, limit = isRatio ? Math.log10(MAX_RATIO) : Infinity;
  const places = [neutral, ...rows.flatMap(({ value, lower, upper }) => [value, lower, upper])]
    .filter((each) => each !== undefined).map((each) => Math.max(-limit, Math.min(limit, place(each))));
  const margin = 0.05 * (Math.max(...places) - Math.min(...places)) || 0.3;
  const low = Math.min(...places) - margin, high = Math.max(...places) + margin, room = Math.max(2, Math.floor((right - left) / 42));
  const x = (value) => left + ((place(value) - low) / (high - low)) * (right - left);
  return { x, marks: isRatio ? ratioTicks(10 ** low, 10 ** high, room) : ticks(low, high, room - 1) };
}

/** Round ratios from `low` to `high`, among them 1, and at most `room` of them if that is possible. */
function ratioTicks(low, high, room) {
  if (high / low < 4) return ticks(low, high, Math.min(room, 5));
  const powers = [-3, -2, -1, 0, 1, 2, 3];
  const choices = [[1, 2, 5], [1, 3], [1]].map((factors) => powers.flatMap((power) => factors.map((factor) => factor * 10 ** power)));
  const inRange = [...choices, [0.01, 1, 100]].map((marks) => marks.filter((mark) => mark >= low && mark <= high));
  return inRange.find((marks) => marks.length <= room) ?? inRange.at(-1);
}

function forestMark({ value, lower, upper, mark }, x, y, left, right) {
  const isReference = mark === "Reference";
  const within = (at) => Math.max(left, Math.min(right, at));
  const square = svgElement("rect", { x: x(value) - 4, y: y - 4, width: 8, height: 8, stroke: "currentColor", fill: isReference ? "none" : "currentColor" });
  if (isReference) return square;
  const [from, to] = [lower === undefined ? -Infinity : x(lower), upper === undefined ? Infinity : x(upper)];
  if (mark === "Diamond" && from >= left && to <= right) {
    return plotSeries(0, plotLine(`M${from} ${y}L${x(value)} ${y - 6}L${to} ${y}L${x(value)} ${y + 6}Z`, { fill: "currentColor" }));
  }
  const end = (at) => (at === within(at) ? `M${at} ${y - 3}v6` : `M${within(at) + (at < left ? 6 : -6)} ${y - 4}L${within(at)} ${y}l${at < left ? 6 : -6} 4`);
  return plotSeries(0, plotLine(`M${within(from)} ${y}H${within(to)}${end(from)}${end(to)}`, { "stroke-width": 1.5 }),
    x(value) === within(x(value)) ? square : undefined);
}
