// Calibration plots over the held-out examples of all sites.

import { find, show, svgElement } from "./elements.js";
import { decimals } from "./format.js";
import { bottomAxis, plotFigure, plotLine, plotSeries, plotText, shareAxis, shareMarks } from "./plot.js";

const MAX_CALIBRATION_SIDE = 400;
const AXIS_ENDS = [0.01, 0.025, 0.05, 0.1, 0.15, 0.25, 0.5];

export class CalibrationSection {
  static fields = ["federation"];

  update({ measured }) {
    const found = (measured.calibrationCurves ?? []).map((curve) => ({ ...curve, bound: boundOf(curve, measured) })), shown = JSON.stringify(found);
    if (shown === this.shown) return;
    this.shown = shown;
    show(find("#calibration"), found.length > 0);
    find("#calibration .cards").replaceChildren(...found.map(calibrationFigure));
  }
}

/** The upper bound of the error before sites merged bins. With several classes, only their mean has one. */
function boundOf({ version, source, label }, { metrics, evaluatorMetrics }) {
  const known = label === undefined ? (source === "Evaluators" ? evaluatorMetrics : metrics) : [];
  return known?.find((each) => each.name === "calibration_at_most" && each.version === version)?.value;
}

function calibrationFigure({ version, source, label, error, bins, merged, bound }) {
  const value = bound === undefined ? `${decimals(error)}${merged ? " of the merged bins" : ""}` : `at most ${decimals(bound)}`;
  const name = label === undefined ? "calibration" : `calibration-${label}`;
  const caption = `${label === undefined ? "Calibration" : `Class ${label}: calibration`} error ${value}: version ${version} ` +
    `on the held-out examples of the ${source.toLowerCase()}. Each point is a bin of risks, with its 95 % interval.` +
    (merged ? " Sites merge bins with few events, so the plot can look much better than the model is." : "");
  return plotFigure(name, caption, (width) => drawCalibration(bins, width), caption);
}

export function drawCalibration(bins, width) {
  // The points of a rare outcome would all lie in one corner of axes that end at 1.
  const highest = Math.max(...bins.flatMap(({ risk, events, examples }) => [risk, wilson(events, examples)[1]]));
  const most = AXIS_ENDS.find((end) => end >= highest) ?? 1;
  const side = Math.min(width - 88, MAX_CALIBRATION_SIDE), left = (width - side - 88) / 2, top = 8;
  const x = (risk) => 68 + (side * risk) / most, y = (share) => top + side * (1 - share / most);
  const points = bins.map(({ risk, events, examples }) => ({ at: x(risk), share: events / examples, bounds: wilson(events, examples) }));
  const drawing = svgElement("g", { transform: `translate(${left} 0)` },
    ...shareAxis(x(0), y(most), y(0), "Observed share of events", most),
    ...bottomAxis(x(0), x(most), y(0), shareMarks(x(0), x(most), most)),
    plotText("Predicted risk", x(most / 2), y(0) + 38, { anchor: "middle" }),
    plotLine(`M${x(0)} ${y(0)}L${x(most)} ${y(most)}`, { "stroke-dasharray": "4 4", opacity: 0.6 }),
    plotSeries(0,
      plotLine(`M${points.map(({ at, share }) => `${at} ${y(share)}`).join("L")}`, { "stroke-width": 1.5 }),
      ...points.flatMap(({ at, share, bounds }) => [
        plotLine(`M${at} ${y(bounds[0])}V${y(bounds[1])}`),
        svgElement("circle", { cx: at, cy: y(share), r: 3.5, fill: "currentColor" }),
      ])));
  return { height: y(0) + 44, parts: [drawing] };
}

/** Wilson's 95 % interval of a share. */
function wilson(events, examples) {
  const z = 1.959964, spread = z * Math.sqrt((events * (examples - events)) / examples + (z * z) / 4);
  return [-spread, spread].map((each) => (events + (z * z) / 2 + each) / (examples + z * z));
}
