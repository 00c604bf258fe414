// The page of `metisfl compare`: tables with a column for each group of runs, and curves over rounds, time and traffic.

import { LineChart, colourOf } from "./charts.js";
import { element, find } from "./elements.js";
import { Table } from "./table.js";

const TIME_UNITS = [["h", 3600], ["min", 60], ["s", 1]];
const SIZE_UNITS = [["TiB", 2 ** 40], ["GiB", 2 ** 30], ["MiB", 2 ** 20], ["KiB", 2 ** 10], ["B", 1]];
const AXES = [["rounds", "round", [["round", 1]]], ["time", "seconds", TIME_UNITS], ["traffic", "bytes", SIZE_UNITS]];

function tableOf(label, runs, rows) {
  const table = new Table(label);
  const columns = runs.map((title, run) => ({ title, cell: ([, cells]) => cells[run] }));
  table.update([{ title: label, cell: ([name]) => name }, ...columns], Object.entries(rows), ([name]) => name);
  // On a narrow screen, the runs stand below each other, and each value needs the name of its run.
  table.node.classList.add("runs");
  for (const row of table.body.rows) runs.forEach((name, run) => (row.cells[run + 1].dataset.run = name));
  return table.node;
}

function cardOf(metric, runs, curves, [title, key, units]) {
  const largest = curves.flat().reduce((most, point) => Math.max(most, point[key]), 0);
  const [unit, scale] = units.find(([, each]) => largest >= 3 * each) ?? units.at(-1);
  const lines = curves
    .map((curve, run) => ({
      name: runs[run],
      kind: `${colourOf(run)} dashes-${Math.floor(run / 4) % 3}`,
      points: curve.map((point) => [point[key] / scale, point.value]),
      deviations: curve[0]?.deviation == null ? undefined : curve.map((point) => point.deviation),
    }))
    .filter(({ points }) => points.length);
  const chart = new LineChart(`${metric} over ${title}`);
  chart.update({ lines, unit, continuous: key !== "round" });
  return element("figure", { class: "card" }, element("h3", {}, `over ${title}`), chart.legend, chart.drawing);
}

function showComparison({ runs, groups, settings, results, curves }) {
  const same = element("p", { class: "soft" }, "All fields of spec are the same.");
  find("#settings").append(Object.keys(settings).length ? tableOf("field", runs, settings) : same);
  find("#results").append(tableOf("result", runs, results));
  if (groups.some((group) => group.runs.length > 1)) {
    const text = "Runs that differ only in their seeds are shown as their mean. ± and the bands are one standard deviation.";
    find("#results").append(element("p", { class: "soft" }, text));
  }
  if (groups.some((group) => Object.keys(group.intervals ?? {}).length)) {
    find("#results").append(element("p", { class: "soft" }, "In brackets: the 95 % interval, which comes from the held-out examples and not from seeds."));
  }
  if (groups.some((group) => Object.keys(group.errors ?? {}).length)) {
    const text = "Noise ± is the standard error that differential privacy adds to a metric. The points of its curve have noise too.";
    find("#results").append(element("p", { class: "soft" }, text));
  }
  for (const [metric, each] of Object.entries(curves)) {
    const cards = element("div", { class: "cards three" }, ...AXES.map((axis) => cardOf(metric, runs, each, axis)));
    find("main").append(element("section", {}, element("h2", {}, metric), cards));
  }
}

showComparison(JSON.parse(find("#data").textContent));
