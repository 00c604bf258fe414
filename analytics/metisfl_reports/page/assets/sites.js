// How one model version does on each learner's own data, next to models trained on that data alone.

import { SpreadChart } from "./charts.js";
import { element, find, resize, setText, show } from "./elements.js";
import { decimals, supported } from "./format.js";
import { describeSpread, metricOrder, spreadOf } from "./series.js";
import { byName } from "./state.js";
import { Table } from "./table.js";

const MAX_CHARTS = 4;

export class SitesSection {
  static fields = ["evaluations", "models"];

  constructor() {
    this.cards = element("div", { class: "cards" });
    this.table = new Table("Results of each site");
    this.charts = new Map();
    find("#sites").append(this.cards, this.table.node);
  }

  update({ evaluations: reported, measured, inAggregate }) {
    const evaluations = reported.map((each) => ({ ...each, localBaseline: each.bestBaseline ?? each.localBaseline }));
    show(find("#sites"), evaluations.length > 0);
    if (!evaluations.length) return;
    const [{ version }] = evaluations, names = metricNames(evaluations);
    const aboutBaselines = evaluations.some((each) => each.bestBaseline) ? " Each local baseline is shown at its own best round." : "";
    setText(find("#sites p"), `Version ${version} on each learner's own held-out examples.${aboutBaselines}`);
    const means = new Map((measured.metrics ?? []).map((metric) => [metric.name, metric.version === version ? metric.value : undefined]));
    const pooled = new Set((measured.metrics ?? []).filter((metric) => metric.pooled).map(({ name }) => name));
    const spreads = names.map((name) => ({ ...spreadOf(name, evaluations, means.get(name)), pooled: pooled.has(name) }))
      .filter(({ rows }) => rows.length).slice(0, MAX_CHARTS);
    resize(this.cards, spreads.length, () => this.createCard());
    spreads.forEach((spread, index) => this.updateCard(this.cards.children[index], spread));
    show(this.table.node, !inAggregate);
    if (!inAggregate) this.updateTable([...evaluations].sort((a, b) => byName({ id: a.learner }, { id: b.learner })), names, measured.validations ?? []);
  }

  createCard() {
    const chart = new SpreadChart();
    const node = element("figure", { class: "card" }, element("h3"), chart.legend, chart.drawing, element("figcaption"));
    this.charts.set(node, chart);
    return node;
  }

  updateCard(node, spread) {
    setText(find("h3", node), spread.name);
    this.charts.get(node).update(spread);
    setText(find("figcaption", node), describeSpread(spread));
  }

  updateTable(evaluations, names, validations) {
    const hasBaseline = (name) => evaluations.some(({ localBaseline = {} }) => name in localBaseline);
    this.table.update([
      { title: "learner", cell: ({ learner }) => learner },
      { title: "examples", number: true, cell: ({ examples }) => examples },
      ...names.flatMap((name) => [
        { title: name, number: true, cell: ({ learner, metrics }) => siteText(learner, name, metrics[name], validations) },
        ...(hasBaseline(name)
          ? [{ title: `${name} (local baseline)`, number: true, kind: "soft", cell: ({ localBaseline = {} }) => decimals(localBaseline[name]) }]
          : []),
      ]),
    ], evaluations, ({ learner }) => learner);
  }
}

/** A value has the digits that the site's interval supports, and two if the site has too few events for one. */
function siteText(learner, name, value, validations) {
  const site = validations.flatMap(({ sites }) => sites).find(({ label }) => label === learner), interval = site?.metrics[name];
  if (!site || value === undefined) return decimals(value);
  if (interval) return supported(value, interval);
  return Object.keys(site.metrics).length && !["precision", "recall", "f1"].includes(name) ? decimals(value) : `≈${value.toPrecision(2)}`;
}

const metricNames = (evaluations) =>
  [...new Set(evaluations.flatMap(({ metrics }) => Object.keys(metrics)))].sort((a, b) => (metricOrder(a) < metricOrder(b) ? -1 : 1));
