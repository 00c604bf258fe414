// Curves and stacked bars, drawn at the size they are shown at, so that labels are never scaled.

import { element, svgElement } from "./elements.js";
import { number, plural } from "./format.js";
import { ticks } from "./series.js";

const HEIGHT = 190;
const TOP = 8;
const BOTTOM = 22;
const LETTER_WIDTH = 7;
const MAX_DOTS = 40;
const MAX_BAR_WIDTH = 48;
const COLOURS = 4;
const ROW_HEIGHT = 28;
const GOLDEN_RATIO = 0.618034;

/** A drawing that is made again when its width changes. */
export class Chart {
  constructor() {
    this.legend = element("div", { class: "legend" });
    this.drawing = element("div");
    new ResizeObserver(() => this.draw()).observe(this.drawing);
  }

  update(data) {
    this.data = data;
    this.draw();
  }

  draw() {
    const width = this.drawing.clientWidth;
    if (width && this.data) this.drawing.replaceChildren(this.create(width));
  }

  /** An SVG element with grid lines and labels, and the functions from values to its coordinates. */
  axes(width, [left, right], [low, high]) {
    const { unit, continuous } = this.data, marks = ticks(low, high, 5), labels = marks.map((mark) => number(mark));
    const margin = 14 + LETTER_WIDTH * Math.max(unit.length, ...labels.map((label) => label.length));
    const x = (value) => margin + ((value - left) / (right - left || 1)) * (width - margin - 8);
    const y = (value) => HEIGHT - BOTTOM - ((value - low) / (high - low || 1)) * (HEIGHT - BOTTOM - TOP);
    const svg = svgElement("svg", { viewBox: `0 0 ${width} ${HEIGHT}`, height: HEIGHT, "aria-hidden": "true" });
    marks.forEach((mark, index) => svg.append(
      svgElement("line", { x1: margin, x2: width, y1: y(mark), y2: y(mark) }),
      svgElement("text", { x: margin - 8, y: y(mark) + 4, "text-anchor": "end" }, labels[index]),
    ));
    const numbers = right > left ? ticks(left, right, Math.max(2, Math.min(8, width / 70)), !continuous) : [left];
    for (const mark of numbers) {
      svg.append(svgElement("text", { x: x(mark), y: HEIGHT - 4, "text-anchor": "middle" }, continuous ? number(mark) : String(mark)));
    }
    svg.append(svgElement("text", { x: 0, y: HEIGHT - 4 }, unit));
    return { svg, x, y };
  }
}

/**
 * Curves over round numbers: {lines: [{name, kind, points, deviations}], target, result, unit}. Deviations give a
 * line a band. The pointer, or the arrow keys, select a round, whose values the legend then shows. With `continuous`, the
 * curves are over an amount, such as seconds.
 */
export class LineChart extends Chart {
  constructor(label) {
    super();
    const { drawing } = this;
    for (const [name, value] of Object.entries({ tabindex: 0, role: "img", "aria-label": label })) {
      drawing.setAttribute(name, value);
    }
    drawing.addEventListener("pointermove", ({ clientX }) => this.selectNearest(clientX - drawing.getBoundingClientRect().left));
    drawing.addEventListener("pointerleave", () => this.select(undefined));
    drawing.addEventListener("blur", () => this.select(undefined));
    drawing.addEventListener("keydown", (event) => {
      const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
      if (!step || !this.rounds) return;
      event.preventDefault();
      const last = this.rounds.length - 1;
      const next = this.selected === undefined ? last : this.rounds.indexOf(this.selected) + step;
      this.select(this.rounds[Math.min(last, Math.max(0, next))]);
    });
  }

  create(width) {
    const { lines, target, result } = this.data, points = lines.flatMap((line) => line.points);
    this.rounds = [...new Set(points.map(([round]) => round))].sort((a, b) => a - b);
    const values = [...points, ...lines.flatMap(bandOf)].map(([, value]) => value).concat(target ?? []);
    const { svg, x, y } = this.axes(width, [this.rounds[0], this.rounds.at(-1)], paddedRange(values));
    if (target !== undefined) {
      svg.append(svgElement("line", { class: "target", x1: x(this.rounds[0]), x2: width, y1: y(target), y2: y(target) }));
    }
    if (this.rounds.includes(result)) {
      svg.append(svgElement("line", { class: "result", x1: x(result), x2: x(result), y1: TOP, y2: HEIGHT - BOTTOM }));
    }
    const pathOf = (corners) => `M${corners.map(([round, value]) => `${x(round).toFixed(1)},${y(value).toFixed(1)}`).join("L")}`;
    for (const line of lines) {
      if (line.deviations) svg.append(svgElement("path", { class: `deviation ${line.kind}`, d: `${pathOf(bandOf(line))}z` }));
      svg.append(svgElement("path", { class: `curve ${line.kind}`, d: pathOf(line.points) }));
      if (line.points.length > MAX_DOTS) continue;
      for (const [round, value] of line.points) {
        svg.append(svgElement("circle", { class: `dot ${line.kind}`, cx: x(round), cy: y(value), r: 2.5 }));
      }
    }
    this.cursor = svg.appendChild(svgElement("line", { class: "cursor", y1: TOP, y2: HEIGHT - BOTTOM }));
    this.x = x;
    this.select(this.rounds.includes(this.selected) ? this.selected : undefined);
    return svg;
  }

  selectNearest(position) {
    if (!this.rounds) return;
    const distance = (round) => Math.abs(this.x(round) - position);
    this.select(this.rounds.reduce((best, round) => (distance(round) < distance(best) ? round : best)));
  }

  select(round) {
    this.selected = round;
    if (!this.cursor) return;
    this.cursor.setAttribute("visibility", round === undefined ? "hidden" : "visible");
    if (round !== undefined) for (const end of ["x1", "x2"]) this.cursor.setAttribute(end, this.x(round));
    this.updateLegend();
  }

  updateLegend() {
    const { lines, target, result, unit, continuous } = this.data, { selected } = this;
    const entries = lines.map(({ name, kind, points }) => {
      const point = points.findLast(([at]) => (continuous ? at <= selected : at === selected));
      return element("span", { class: `line ${kind}` }, point ? `${name} ${number(point[1])}` : name);
    });
    if (target !== undefined) entries.push(element("span", { class: "dashed" }, `target ${number(target)}`));
    if (this.rounds.includes(result)) entries.push(element("span", { class: "upright" }, "result"));
    if (selected !== undefined) entries.push(element("b", {}, continuous ? `${number(selected)} ${unit}` : `${unit} ${selected}`));
    this.legend.replaceChildren(...entries);
  }
}

/** Seconds of each phase, stacked: what `phaseBars` returns, with the unit. */
export class BarChart extends Chart {
  create(width) {
    const { first, each, phases, unit } = this.data;
    const totals = first.map((_, index) => Object.values(phases).reduce((sum, values) => sum + values[index], 0));
    const highest = totals.reduce((a, b) => Math.max(a, b)) || 1;
    const { svg, x, y } = this.axes(width, [first[0] - each / 2, first.at(-1) + each / 2], [0, highest]);
    const barWidth = Math.min(MAX_BAR_WIDTH, Math.max(1, (x(each) - x(0)) * 0.72));
    const tops = first.map(() => 0);
    Object.values(phases).forEach((values, phase) => {
      const path = values.map((value, index) => {
        const bottom = y(tops[index]), top = y((tops[index] += value)), left = x(first[index]) - barWidth / 2;
        return `M${left.toFixed(1)} ${top.toFixed(1)}h${barWidth.toFixed(1)}V${bottom.toFixed(1)}h${(-barWidth).toFixed(1)}z`;
      });
      svg.append(svgElement("path", { class: `bar ${colourOf(phase)}`, d: path.join("") }));
    });
    this.legend.replaceChildren(
      ...Object.keys(phases).map((name, phase) => element("span", { class: colourOf(phase) }, name)),
      element("span", { class: "plain" }, each === 1 ? "seconds" : `seconds, mean of ${plural(each, unit)}`),
    );
    return svg;
  }
}

/** Values of one metric on a line, a point for each site: what `spreadOf` returns, with the legend's `meanText`. */
export class SpreadChart extends Chart {
  create(width) {
    const { rows, mean, meanText } = this.data, height = rows.length * ROW_HEIGHT;
    const values = rows.flatMap(({ points }) => points.map(({ value }) => value)).concat(mean ?? []);
    const [low, high] = paddedRange(values), x = (value) => 8 + ((value - low) / (high - low)) * (width - 16);
    const svg = svgElement("svg", { viewBox: `0 0 ${width} ${height + BOTTOM}`, height: height + BOTTOM, "aria-hidden": "true" });
    for (const mark of ticks(low, high, Math.max(2, width / 90))) {
      svg.append(
        svgElement("line", { x1: x(mark), x2: x(mark), y1: 0, y2: height }),
        svgElement("text", { x: x(mark), y: height + BOTTOM - 4, "text-anchor": "middle" }, number(mark)),
      );
    }
    if (mean !== undefined) svg.append(svgElement("line", { class: "target", x1: x(mean), x2: x(mean), y1: 0, y2: height }));
    rows.forEach(({ kind, points }, row) => {
      const many = points.length > MAX_DOTS, radius = many ? 2.5 : 5;
      points.forEach(({ learner, value, text }, index) => {
        // Many points are spread over the row's height, so that they do not cover each other.
        const offset = many ? ((index * GOLDEN_RATIO) % 1) - 0.5 : 0, cy = (row + 0.5 + 0.7 * offset) * ROW_HEIGHT;
        const dot = svgElement("circle", { class: `dot spread ${kind}`, cx: x(value).toFixed(1), cy: cy.toFixed(1), r: radius });
        dot.append(svgElement("title", {}, `${learner} ${text}`));
        svg.append(dot);
      });
    });
    this.legend.replaceChildren(
      ...rows.map(({ name, kind }) => element("span", { class: `round ${kind}` }, name)),
      ...(mean === undefined ? [] : [element("span", { class: "dashed" }, meanText)]),
    );
    return svg;
  }
}

export const colourOf = (index) => `series-${(index % COLOURS) + 1}`;

/** The outline of the area within one deviation of a line; empty if the line has no deviations. */
function bandOf({ points, deviations }) {
  if (!deviations) return [];
  const edge = (sign) => points.map(([round, value], index) => [round, value + sign * deviations[index]]);
  return [...edge(1), ...edge(-1).reverse()];
}

/** From the least to the largest value, and a tenth more on both sides. The padding crosses neither 0 nor 1, which
 * limit most metrics. */
function paddedRange(values) {
  const low = values.reduce((a, b) => Math.min(a, b)), high = values.reduce((a, b) => Math.max(a, b));
  // Halves, because the distance between the largest floats is beyond them.
  const padding = (high / 2 - low / 2) * 0.2 || Math.abs(high) * 0.1 || 1;
  const floor = low >= 0 ? 0 : -Infinity, ceiling = high <= 1 ? 1 : Infinity;
  return [Math.max(floor, low - padding), Math.min(ceiling, high + padding)];
}
