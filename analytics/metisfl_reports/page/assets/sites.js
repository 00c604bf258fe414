// How one model version does on each learner's own data, next to models trained on that data alone.

import { SpreadChart } from "./charts.js";
import { element, find, resize, setText, show } from "./elements.js";
import { decimals, number, supported } from "./format.js";
import { describeSpread, metricOrder, spreadOf } from "./series.js";
import { byName } from "./state.js";
import { SortableTable } from "./table.js";

const MAX_CHARTS = 4;
/** A site may have intervals, and withhold those of these metrics. */
const WITHHELD = ["accuracy", "auc", "f1", "precision", "recall", "specificity"];

export class SitesSection {
  static fields = ["evaluations", "models", "federation", "ending"];

  constructor() {
    this.cards = element("div", { class: "cards" });
    this.table = new SortableTable("Results of each site");
    this.note = element("p", { class: "soft" });
    this.charts = new Map();
    find("#sites").append(this.cards, this.table.node, this.note);
  }

  update(state) {
    const { evaluations: reported, measured: { metrics = [], validations = [] }, inAggregate } = state;
    const shown = JSON.stringify([reported, metrics, validations, inAggregate, reported.map(({ learner }) => state.nameOf(learner))]);
    if (shown === this.shown) return;
    this.shown = shown;
    show(find("#sites"), reported.length > 0);
    if (!reported.length) return;
    const validated = new Map(validations.flatMap(({ sites }) => sites).map((site) => [site.label, site.metrics]));
    const evaluations = reported.toSorted((a, b) => byName({ id: a.learner }, { id: b.learner })).map((each) => ({
      ...each,
      id: each.learner,
      learner: state.nameOf(each.learner),
      localBaseline: each.bestBaseline ?? each.localBaseline ?? {},
      intervals: validated.get(each.learner),
    }));
    const [{ version }] = evaluations, names = metricNames(evaluations);
    const aboutBaselines = evaluations.some((each) => each.bestBaseline) ? " Each local baseline is shown at its own best round." : "";
    setText(find("#sites p"), `Version ${version} on each learner's own held-out examples.${aboutBaselines}`);
    const spreads = names.map((name) => {
      const overall = metrics.find((each) => each.name === name && each.version === version);
      const spread = spreadOf(name, evaluations, overall?.value, (value, { intervals }) => siteText(value, name, intervals, number));
      return { ...spread, meanText: overall && `${overall.pooled ? "pooled" : "mean"} ${supported(overall.value, overall)}` };
    }).filter(({ rows }) => rows.length).slice(0, MAX_CHARTS);
    resize(this.cards, spreads.length, () => this.createCard());
    spreads.forEach((spread, index) => this.updateCard(this.cards.children[index], spread));
    show(this.table.node, !inAggregate);
    if (!inAggregate) this.updateTable(evaluations, names);
    const rough = evaluations.filter((each) => Object.keys(each.metrics).some((name) => isRough(name, each.intervals)));
    setText(this.note, rough.length ? whyRough(validations[0], rough) : "");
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

  updateTable(evaluations, names) {
    const column = (name, key, title, kind) => ({
      title, kind, number: true, value: (each) => each[key][name], cell: (each) => siteText(each[key][name], name, each.intervals, decimals),
    });
    const hasBaseline = (name) => evaluations.some(({ localBaseline }) => name in localBaseline);
    this.table.update([
      { title: "learner", cell: ({ learner }) => learner },
      { title: "examples", number: true, cell: ({ examples }) => examples },
      ...names.flatMap((name) => [
        column(name, "metrics", name),
        ...(hasBaseline(name) ? [column(name, "localBaseline", `${name} (local baseline)`, "soft")] : []),
      ]),
    ], evaluations, ({ id }) => id);
  }
}

/** Whether a site withholds a metric's interval. It has no `intervals` unless the result is validated. */
const isRough = (name, intervals) => intervals && !intervals[name] && (WITHHELD.includes(name) || !Object.keys(intervals).length);

/** A site's value, or that of its local baseline, with the digits that the site's interval supports. */
function siteText(value, name, intervals, inFull) {
  if (!Number.isFinite(value)) return inFull(value);
  if (isRough(name, intervals)) return `≈${number(value, 2)}`;
  return intervals?.[name] ? supported(value, intervals[name]) : inFull(value);
}

/** The middle of the text is `needed_for_intervals` in metisfl.display.intervals. */
function whyRough({ minCount, classes, hasPersons, overall }, sites) {
  const counts = `at least ${minCount} held-out ${hasPersons ? "persons" : "examples"}${classes.length ? " in each class" : ""}`;
  const isPartly = sites.some(({ intervals }) => Object.keys(intervals).length);
  return `≈ marks a rounded value without an interval. For intervals, a site needs ${counts}${overall ? "" : ", and an external site must allow them"}.` +
    (isPartly ? " It also withholds those that could reveal a small count." : "");
}

const metricNames = (evaluations) =>
  [...new Set(evaluations.flatMap(({ metrics }) => Object.keys(metrics)))].sort((a, b) => (metricOrder(a) < metricOrder(b) ? -1 : 1));
