// ROC curves over the held-out examples of all sites.

import { element, find, show, svgElement } from "./elements.js";
import { decimals, supported } from "./format.js";
import { Table } from "./table.js";

const SIDE = 240, MARGIN = 44;

export class RocSection {
  static fields = ["federation"];

  update({ measured }) {
    const curves = (measured.rocCurves ?? []).map((curve) => ({ ...curve, auc: aucText(curve, measured) })), shown = JSON.stringify(curves);
    const drawn = curves.filter(({ truePositiveRates }) => truePositiveRates.length);
    if (shown === this.shown) return;
    this.shown = shown;
    show(find("#roc"), drawn.length > 0);
    find("#roc .cards").replaceChildren(...drawn.map(rocCard));
    find("#thresholds").replaceChildren(...curves.filter(({ thresholds }) => thresholds?.length).flatMap(thresholdTable));
  }
}

/** An AUC that has an interval is written as at the top of the page. */
function aucText({ version, source, auc }, { metrics, evaluatorMetrics }) {
  const metric = (source === "Evaluators" ? evaluatorMetrics : metrics)?.find((each) => each.name === "auc" && each.version === version);
  return metric?.pooled && metric.lower !== undefined ? supported(metric.value, metric) : decimals(auc);
}

function thresholdTable({ version, source, thresholds }) {
  const caption = `Thresholds for the probability of the positive class: version ${version} on the held-out examples of the ${source.toLowerCase()}.`;
  const table = new Table(caption);
  const columns = ["threshold", "recall", "precision", "specificity"].map((title) => ({ title, number: true, cell: (row) => row[title].toFixed(2) }));
  table.update(columns, thresholds, ({ threshold }) => threshold);
  return [element("p", { class: "soft" }, `${caption} The default is 0.5; choose another with `, element("code", {}, "metisfl predict --threshold"), "."), table.node];
}

function rocCard({ version, source, auc, truePositiveRates: rates }) {
  const x = (rate) => MARGIN + SIDE * rate, y = (rate) => 8 + SIDE * (1 - rate);
  const points = [[0, 0], ...rates.map((rate, index) => [index / (rates.length - 1), rate])];
  const caption = `AUC ${auc}: version ${version} on the held-out examples of the ${source.toLowerCase()}.`;
  const text = (content, attributes) => svgElement("text", { "text-anchor": "middle", ...attributes }, String(content));
  const drawing = svgElement("svg", { viewBox: `0 0 ${SIDE + MARGIN + 8} ${SIDE + MARGIN + 4}`, role: "img", "aria-label": caption },
    ...[0, 0.5, 1].flatMap((rate) => [
      svgElement("line", { x1: x(0), x2: x(1), y1: y(rate), y2: y(rate) }),
      svgElement("line", { x1: x(rate), x2: x(rate), y1: y(0), y2: y(1) }),
      text(rate, { x: x(rate), y: y(0) + 16 }),
      text(rate, { x: x(0) - 6, y: y(rate) + 4, "text-anchor": "end" }),
    ]),
    svgElement("line", { class: "target", x1: x(0), y1: y(0), x2: x(1), y2: y(1) }),
    svgElement("polyline", { class: "curve series-1", points: points.map(([across, up]) => `${x(across)},${y(up)}`).join(" ") }),
    text("false positive rate", { x: x(0.5), y: y(0) + 34 }),
    text("true positive rate", { transform: `translate(10 ${y(0.5)}) rotate(-90)` }));
  return element("figure", { class: "card" }, drawing, element("figcaption", {}, caption));
}
