// What learners did when: a row for each learner, or for each group if there are many.

import { ACTIVITIES, activityName } from "./activities.js";
import { element, find, setText, show, svgElement } from "./elements.js";
import { duration, plural, seconds } from "./format.js";
import { describeSlowest, groupRows, learnerRows } from "./spans.js";

const RECENT_ROUNDS = 5;
const AXIS_HEIGHT = 20;
const MAX_HEIGHT = 720;
const MAX_ROW_HEIGHT = 26;
const MIN_ROW_HEIGHT = 4;
const MAX_LABELS = 40;
const LETTER = 7;

export class TimelineSection {
  static fields = ["time", "rounds"];

  constructor() {
    this.section = find("#timeline");
    this.drawing = find("#timeline .drawing");
    this.wholeRun = undefined;
    this.buttons = [false, true].map((wholeRun) => {
      const button = element("button", { type: "button" }, wholeRun ? "Whole run" : "Last rounds");
      button.addEventListener("click", () => {
        this.wholeRun = wholeRun;
        this.draw();
      });
      return button;
    });
    find("#timeline .switch").append(...this.buttons);
    this.drawing.addEventListener("pointermove", (event) => this.selectAt(event));
    for (const left of ["pointerleave", "blur"]) this.drawing.addEventListener(left, () => this.select(undefined));
    this.drawing.addEventListener("keydown", (event) => this.selectByKey(event));
    new ResizeObserver(() => this.draw()).observe(this.drawing);
  }

  update(state) {
    // A short run that has ended is shown whole at first.
    this.wholeRun ??= Boolean(state.run) && state.rounds.length <= 4 * RECENT_ROUNDS;
    this.state = state;
    this.draw();
  }

  draw() {
    const { state } = this;
    show(this.section, Boolean(state?.spans.size));
    const width = this.drawing.clientWidth;
    if (this.section.hidden || !width) return;
    this.buttons.forEach((button, index) => button.setAttribute("aria-pressed", String(this.wholeRun === Boolean(index))));
    const [from, to] = this.period();
    this.rows = (state.inAggregate ? groupRows : learnerRows)(state, from, to);
    const longestName = Math.max(0, ...this.rows.map(({ name }) => lettersOf(name)));
    const margin = this.rows.length <= MAX_LABELS ? Math.min(0.4 * width, 12 + LETTER * longestName) : 0;
    const rowHeight = Math.max(MIN_ROW_HEIGHT, Math.min(MAX_ROW_HEIGHT, MAX_HEIGHT / this.rows.length));
    this.scale = { from, to, margin, width, rowHeight, x: (time) => margin + ((time - from) / (to - from || 1)) * (width - margin) };
    const height = AXIS_HEIGHT + this.rows.length * rowHeight;
    const svg = svgElement("svg", { viewBox: `0 0 ${width} ${height}`, height, "aria-hidden": "true" });
    const activities = this.drawRows(svg);
    this.drawRounds(svg, height);
    this.drawing.replaceChildren(svg);
    this.drawing.setAttribute("aria-label", `${plural(this.rows.length, state.inAggregate ? "group" : "learner")} over ${duration(to - from)}`);
    find("#timeline .legend").replaceChildren(
      ...Object.keys(ACTIVITIES).filter((name) => activities.has(name)).map((name) => element("span", { class: name }, ACTIVITIES[name])));
    this.updateCaption();
  }

  /** The time shown, in seconds since the epoch. */
  period() {
    const { rounds, now, spans, federation } = this.state;
    const known = [...spans.values()].reduce((first, [span]) => Math.min(first, span.from), now);
    // The time before the first round is only of interest until there is one.
    const first = federation.startTime ? Math.max(known, seconds(federation.startTime)) : known;
    if (this.wholeRun || !rounds.length) return [first, now];
    return [Math.max(first, seconds(rounds.at(-Math.min(rounds.length, RECENT_ROUNDS)).startedAt)), now];
  }

  /** One path for each activity, which is far faster than an element for each segment. Returns the activities. */
  drawRows(svg) {
    const { x, rowHeight, margin } = this.scale, paths = new Map();
    const gap = rowHeight > 10 ? 3 : rowHeight > 6 ? 1 : 0.5, inner = rowHeight - 2 * gap;
    this.rows.forEach(({ name, segments }, index) => {
      const top = AXIS_HEIGHT + index * rowHeight + gap;
      if (margin) svg.append(svgElement("text", { x: 0, y: top + inner / 2 + 4 }, shortened(name, margin)));
      for (const { activity, from, to, low, high } of segments) {
        if (!paths.has(activity)) paths.set(activity, []);
        const left = x(from).toFixed(1);
        paths.get(activity).push(`M${left} ${(top + low * inner).toFixed(1)}H${x(to).toFixed(1)}V${(top + high * inner).toFixed(1)}H${left}z`);
      }
    });
    for (const [activity, path] of paths) svg.append(svgElement("path", { class: `span ${activity}`, d: path.join("") }));
    return paths;
  }

  /** Where rounds begin, with as many labels as there is room for. */
  drawRounds(svg, height) {
    const { x, from, to, width } = this.scale;
    let free = -Infinity;
    const { rounds, federation, unit } = this.state;
    for (const { number, startedAt } of federation.round ? [...rounds, federation.round] : rounds) {
      const time = seconds(startedAt), position = x(time), label = `${unit} ${number}`, end = position + LETTER * label.length;
      if (time < from || time > to || position < free || end > width) continue;
      svg.append(
        svgElement("line", { class: "cursor", x1: position, x2: position, y1: AXIS_HEIGHT - 4, y2: height, opacity: 0.5 }),
        svgElement("text", { x: position, y: 10 }, label),
      );
      free = end + 8;
    }
  }

  /** A row's name and a time, which the caption then explains. */
  select(selected) {
    this.selected = selected;
    this.updateCaption();
  }

  selectAt({ clientX, clientY }) {
    const box = this.drawing.getBoundingClientRect(), { from, to, margin, width, rowHeight } = this.scale;
    const row = this.rows[Math.floor((clientY - box.top - AXIS_HEIGHT) / rowHeight)];
    const time = from + ((clientX - box.left - margin) / (width - margin)) * (to - from);
    this.select(row && { name: row.name, time });
  }

  /** Up and down choose the row, left and right the segment before or after. */
  selectByKey(event) {
    const rowStep = { ArrowUp: -1, ArrowDown: 1 }[event.key] ?? 0, segmentStep = { ArrowLeft: -1, ArrowRight: 1 }[event.key] ?? 0;
    if (!rowStep && !segmentStep) return;
    event.preventDefault();
    const index = this.rows.findIndex(({ name }) => name === this.selected?.name);
    const row = this.rows[Math.min(this.rows.length - 1, Math.max(0, index + rowStep))];
    const time = this.selected?.time ?? this.scale.to;
    const at = row.segments.findIndex((segment) => time <= segment.to);
    const segment = row.segments[Math.min(row.segments.length - 1, Math.max(0, at + segmentStep))];
    this.select({ name: row.name, time: segmentStep && segment ? (segment.from + segment.to) / 2 : time });
  }

  updateCaption() {
    setText(find("#timeline figcaption"), this.selected ? this.describeSelected() : describeSlowest(this.state));
  }

  describeSelected() {
    const { name, time } = this.selected, row = this.rows.find((each) => each.name === name);
    const segments = row?.segments.filter(({ from, to }) => from <= time && time <= to) ?? [];
    if (!segments.length) return name;
    if (this.state.inAggregate) {
      return `${name}: ${segments.map(({ activity, low, high }) => `${Math.round(100 * (high - low))} % ${activityName(activity)}`).join(", ")}`;
    }
    const { activity, from, to } = segments.at(-1);
    return `${name}: ${activityName(activity)} for ${duration(to - from)}`;
  }
}

/** A character of East Asian scripts is as wide as two letters. */
const lettersOf = (name) => name.replace(/[\u2e80-\ud7ff\uff00-\uff60]/g, "xx").length;

function shortened(name, margin) {
  const length = Math.floor((margin - 8) / LETTER), end = [...name];
  if (lettersOf(name) <= length) return name;
  while (end.length > 1 && lettersOf(end.join("")) >= length) end.shift();
  return `…${end.join("")}`;
}
