// Figures for a paper. Their drawings carry their own fonts and colours, so that a saved file looks as on the page.

import { Chart, colourOf } from "./charts.js";
import { element, saveFile, svgElement } from "./elements.js";

export const LINE_HEIGHT = 17;
const PLOT_FONT = { "font-family": "Helvetica, Arial, sans-serif", "font-size": 13 };
const SAVED_WIDTH = 720;
const SAVED_MARGIN = 12;
const PRINT_COLOURS = ["#0072b2", "#d0661a", "#00866a", "#a8588a"];
const DASHES = [undefined, "7 4", "2 3", "9 3 2 3", "12 5"];

/** `draw(width)` returns {height, parts}: the SVG elements for this width. */
class Plot extends Chart {
  create(width) {
    const { height, parts } = this.data.draw(width);
    return svgElement("svg", { ...PLOT_FONT, class: "plot", viewBox: `0 0 ${width} ${height}`, role: "img", "aria-label": this.data.label }, ...parts);
  }
}

/** A figure that fits its width, with a button that saves it as `name`.svg. `label` describes it to screen readers.
 * The file is passed on without the page, so it has `notes` below the drawing. */
export function plotFigure(name, label, draw, caption, notes = [caption]) {
  const plot = new Plot(), button = element("button", { type: "button", class: "small", "aria-label": `Download ${name}.svg` }, "Download SVG");
  plot.update({ draw, label });
  button.addEventListener("click", () => saveFile(new Blob([plotFile(label, draw, notes)], { type: "image/svg+xml" }), `${name}.svg`));
  return element("figure", { class: "card paper" }, plot.drawing, element("figcaption", {}, element("span", {}, caption), button));
}

/** Black on white, whatever the screen's width and colours. */
function plotFile(label, draw, notes) {
  const drawn = draw(SAVED_WIDTH), lines = notes.filter(Boolean).flatMap((note) => wrapped(note, SAVED_WIDTH));
  const parts = [...drawn.parts, ...plotLines(lines, 0, drawn.height + 22)], height = drawn.height + 10 + lines.length * LINE_HEIGHT;
  const box = { x: -SAVED_MARGIN, y: -SAVED_MARGIN, width: SAVED_WIDTH + 2 * SAVED_MARGIN, height: height + 2 * SAVED_MARGIN };
  const svg = svgElement("svg", { ...PLOT_FONT, color: "#000", width: box.width, height: box.height, viewBox: Object.values(box).join(" ") },
    svgElement("title", {}, printable(label)), svgElement("rect", { ...box, fill: "#fff" }), ...parts);
  return new XMLSerializer().serializeToString(svg);
}

/** XML allows no control characters. A mark that overrides the direction of writing would reverse the numbers after it. */
const printable = (text) => text.replace(/[\p{Cc}\p{Cs}\u202a-\u202e\u2066-\u2069\ufffe\uffff]/gu, "\ufffd");

export function plotText(text, x, y, { anchor, bold, ...attributes } = {}) {
  return svgElement("text", { x, y, fill: "currentColor", "text-anchor": anchor, "font-weight": bold ? "bold" : undefined, ...attributes }, printable(text));
}

export const plotLine = (d, attributes) => svgElement("path", { d, fill: "none", stroke: "currentColor", ...attributes });

/** A group in the colour of the n-th series. Series also differ in their dashes, for print without colours. */
export function plotSeries(index, ...parts) {
  return svgElement("g", { class: colourOf(index), color: PRINT_COLOURS[index % PRINT_COLOURS.length] }, ...parts);
}

export const seriesLine = (index, d) => plotLine(d, { "stroke-width": 1.8, "stroke-dasharray": DASHES[index % DASHES.length] });

const ruler = document.createElement("canvas").getContext("2d");

export function textWidth(text, bold = false) {
  ruler.font = `${bold ? "bold " : ""}${PLOT_FONT["font-size"]}px ${PLOT_FONT["font-family"]}`;
  return ruler.measureText(printable(text)).width;
}

/** Lines of at most this width, broken at spaces where that is possible. */
export function wrapped(text, width, bold = false) {
  const lines = [""];
  for (const word of text.split(/(?<= )/)) {
    for (const piece of textWidth(word.trimEnd(), bold) > width ? [...word] : [word]) {
      if (lines.at(-1) && textWidth((lines.at(-1) + piece).trimEnd(), bold) > width) lines.push("");
      lines[lines.length - 1] += piece;
    }
  }
  return lines.map((line) => line.trimEnd());
}

/** `y`: the baseline of the first line. */
export const plotLines = (lines, x, y, style) => lines.map((line, index) => plotText(line, x, y + index * LINE_HEIGHT, style));

/** An axis along `y`. `marks`: [position, text]; a text that would touch the one before it is left out. */
export function bottomAxis(left, right, y, marks) {
  let free = -Infinity;
  const texts = marks.flatMap(([x, text]) => {
    const half = textWidth(text) / 2;
    if (x - half < free) return [];
    free = x + half + 6;
    return [plotText(text, x, y + 19, { anchor: "middle" })];
  });
  return [plotLine(`M${left} ${y}H${right}${marks.map(([x]) => `M${x} ${y}v5`).join("")}`), ...texts];
}

/** Six marks, from 0 at the position `start` to `most` at `end`. A fifth of `most` has one significant digit. */
export function shareMarks(start, end, most) {
  const places = Math.ceil(-Math.log10(most / 5) - 1e-9);
  return [0, 0.2, 0.4, 0.6, 0.8, 1].map((part) => [start + part * (end - start), (part * most).toFixed(places)]);
}

/** An axis from 0 at `bottom` to `most` at `top`, with its title to its left. */
export function shareAxis(x, top, bottom, title, most = 1) {
  const marks = shareMarks(bottom, top, most);
  return [
    plotLine(`M${x} ${top}V${bottom}${marks.map(([y]) => `M${x} ${y}h-5`).join("")}`),
    ...marks.map(([y, text]) => plotText(text, x - 8, y + 4.5, { anchor: "end" })),
    plotText(title, 0, 0, { anchor: "middle", transform: `translate(${x - 20 - 7 * marks[0][1].length} ${(top + bottom) / 2}) rotate(-90)` }),
  ];
}
