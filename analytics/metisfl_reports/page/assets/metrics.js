// Curves of losses and other metrics.

import { LineChart } from "./charts.js";
import { Coverage } from "./coverage.js";
import { element, find, setText, show } from "./elements.js";
import { sentence } from "./format.js";
import { allMetrics, curves, describeCurve } from "./series.js";

const LINES = { heldOut: ["held-out examples", "series-1"], training: ["training examples", "series-2"], evaluators: ["evaluators", "series-3"] };

export class MetricsSection {
  static fields = ["rounds", "models", "settings"];

  constructor() {
    this.cards = new Map();
  }

  update(state) {
    const found = state.hasRounds ? curves(state) : [], target = state.settings?.target;
    // The end of a curve needs no mark.
    const result = state.result?.version === state.federation.globalModel?.version ? undefined : state.result?.version;
    show(find("#curves"), found.length > 0);
    const coverage = new Coverage(state), metrics = allMetrics(state, "metrics");
    const cards = found.map((curve) => {
      const card = this.cards.get(curve.name) ?? this.addCard(curve.name);
      const lines = Object.entries(LINES)
        .map(([key, [name, kind]]) => ({ name, kind, points: curve[key] }))
        .filter(({ points }) => points.length);
      card.chart.update({ lines, result, unit: state.unit, target: target?.metric === curve.name ? target.value : undefined });
      const incomplete = coverage.caption(metrics.filter(({ name }) => name === curve.name));
      setText(card.caption, `${sentence(describeCurve(curve, state.unit, result))} ${incomplete}`.trim());
      return card.node;
    });
    const list = find("#curves .cards");
    if (cards.some((node, index) => list.children[index] !== node)) list.replaceChildren(...cards);
  }

  addCard(name) {
    const chart = new LineChart(name), caption = element("figcaption");
    const node = element("figure", { class: "card" }, element("h3", {}, name), chart.legend, chart.drawing, caption);
    const card = { chart, caption, node };
    this.cards.set(name, card);
    return card;
  }
}
