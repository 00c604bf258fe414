// Decision curves: the net benefit of a model by the threshold of risk, beside that of treating all or none.

import { svgElement } from "./elements.js";
import { number } from "./format.js";
import { bottomAxis, LINE_HEIGHT, plotLine, plotSeries, plotText, seriesLine } from "./plot.js";
import { ticks } from "./series.js";

export function drawDecision({ points, treatAll, limits: [low, high] }, width) {
  const side = Math.min(width - 88, 400), left = (width - side - 88) / 2 + 68, top = 8, bottom = top + side;
  const most = Math.min(1, points.at(-1).threshold * 1.1);
  const x = (threshold) => left + (side * threshold) / most, y = (benefit) => bottom - (side * (benefit - low)) / (high - low);
  const path = (pairs) => `M${pairs.map(([threshold, benefit]) => `${x(threshold)} ${y(benefit)}`).join("L")}`;
  const curves = { Model: points.map(({ threshold, model }) => [threshold, model]), "Treat all": treatAll, "Treat none": [[0, 0], [most, 0]] };
  const marks = ticks(low, high, 5), legend = (index) => bottom + 62 + index * LINE_HEIGHT;
  const parts = [
    plotLine(`M${left} ${top}V${bottom}${marks.map((mark) => `M${left} ${y(mark)}h-5`).join("")}`),
    ...marks.map((mark) => plotText(number(mark), left - 8, y(mark) + 4.5, { anchor: "end" })),
    plotText("Net benefit", 0, 0, { anchor: "middle", transform: `translate(${left - 52} ${top + side / 2}) rotate(-90)` }),
    ...bottomAxis(left, x(most), bottom, ticks(0, most, 5).map((mark) => [x(mark), number(mark)])),
    plotText("Threshold of risk", x(most / 2), bottom + 38, { anchor: "middle" }),
    ...Object.entries(curves).flatMap(([name, pairs], index) => [
      plotSeries(index, seriesLine(index, path(pairs)), seriesLine(index, `M${left} ${legend(index) - 4.5}h28`)),
      plotText(name, left + 36, legend(index)),
    ]),
    plotSeries(0, ...curves.Model.map(([threshold, benefit]) => svgElement("circle", { cx: x(threshold), cy: y(benefit), r: 3.5, fill: "currentColor" }))),
  ];
  return { height: legend(2) + 4, parts };
}
