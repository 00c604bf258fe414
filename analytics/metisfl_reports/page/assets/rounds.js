// Where the time of rounds went, and all rounds as a table.

import { BarChart } from "./charts.js";
import { Coverage } from "./coverage.js";
import { element, find, setText, show } from "./elements.js";
import { decimals, exactDuration, plural, seconds, sentence, size } from "./format.js";
import { describeBars, phaseBars } from "./series.js";
import { SortableTable } from "./table.js";

const MAX_ROUNDS = 500;

export class RoundsSection {
  static fields = ["rounds"];

  constructor() {
    this.bars = new BarChart();
    this.caption = element("figcaption");
    find("#rounds figure").append(this.bars.legend, this.bars.drawing, this.caption);
    this.table = new SortableTable("Rounds");
    this.omitted = element("p", { class: "soft" });
    this.details = find("#rounds details");
    this.details.append(this.table.node, this.omitted);
    this.details.addEventListener("toggle", () => this.updateTable());
  }

  update(state) {
    this.state = state;
    show(find("#rounds"), state.rounds.length > 0);
    if (!state.rounds.length) return;
    const bars = phaseBars(state.rounds);
    this.bars.update({ ...bars, unit: state.unit });
    setText(this.caption, sentence(describeBars(bars, state.unit)));
    this.updateTable();
  }

  updateTable() {
    if (!this.details.open || !this.state) return;
    const { rounds, unit } = this.state, shown = rounds.slice(-MAX_ROUNDS), omitted = rounds.length - shown.length;
    const names = new Set(shown.flatMap((round) => Object.keys(metricsOf(round))));
    const columns = [
      { title: unit, cell: (round) => round.number },
      { title: "time", number: true, value: secondsOf, cell: (round) => exactDuration(secondsOf(round)) },
      { title: "learners", number: true, cell: (round) => `${round.contributors} of ${round.participants}` },
      { title: "lost", cell: (round) => (round.lost ?? []).join(", ") },
      ...(shown.some((round) => round.merger) ? [{ title: "merged by", cell: (round) => round.merger ?? "" }] : []),
      ...new Coverage(this.state).columns(shown),
      ...[...names].map((name) => ({ title: name, number: true, cell: (round) => decimals(metricsOf(round)[name]) })),
      { title: "received", number: true, value: (round) => round.bytesReceived, cell: (round) => size(round.bytesReceived) },
      { title: "sent", number: true, value: (round) => round.bytesSent, cell: (round) => size(round.bytesSent) },
    ];
    this.table.update(columns, shown, (round) => round.number);
    setText(this.omitted, omitted ? `${plural(omitted, `earlier ${unit}`)} left out here; history.sqlite holds all.` : "");
  }
}

const secondsOf = ({ startedAt, endedAt }) => seconds(endedAt) - seconds(startedAt);

function metricsOf({ metrics = [], evaluatorMetrics = [] }) {
  return Object.fromEntries([
    ...metrics.map(({ name, value }) => [name, value]),
    ...evaluatorMetrics.map(({ name, value }) => [`evaluators' ${name}`, value]),
  ]);
}
