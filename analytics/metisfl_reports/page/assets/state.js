// What is known of the federation: the sum of all events, or the content of a report.

import { seconds } from "./format.js";

const MAX_ROWS = 200;
const MAX_SPANS = 500;
const MAX_SPANS_IN_AGGREGATE = 50;
const FIELDS = ["actions", "absent", "settings", "federation", "endsBy", "models", "evaluations", "statistics", "analysisViews", "run"];

export class State {
  constructor() {
    this.actions = [];
    this.absent = "";
    /** When the controller ended, as seconds since the epoch. */
    this.absentSince = undefined;
    this.settings = null;
    this.federation = null;
    this.endsBy = null;
    this.models = [];
    /** Each learner's own metrics of one version. */
    this.evaluations = [];
    this.statistics = null;
    this.analysisViews = null;
    this.run = null;
    this.learners = new Map();
    this.evaluators = new Map();
    this.rounds = [];
    /** For each learner, a list of {activity, from}: it does this until the next entry begins. */
    this.spans = new Map();
    /** Seconds by which the controller's clock is ahead of this machine's. */
    this.clockAhead = 0;
  }

  /** Take in one ChangesDocument. A field that is missing is as before. */
  apply(changes) {
    for (const name of FIELDS) if (changes[name] !== undefined) this[name] = changes[name];
    this.absentSince = this.absent ? this.absentSince ?? Date.now() / 1000 + this.clockAhead : undefined;
    for (const name of ["learners", "evaluators"]) {
      for (const learner of changes[name] ?? []) this[name].set(learner.id, learner);
    }
    for (const id of changes.gone ?? []) this.learners.delete(id) || this.evaluators.delete(id);
    if (changes.rounds) this.addRounds(changes.rounds);
    for (const activity of changes.activities ?? []) this.addActivity(activity);
  }

  addRounds(rounds) {
    const known = new Map(this.rounds.map((round) => [round.number, round]));
    for (const round of rounds) known.set(round.number, round);
    this.rounds = [...known.values()].sort((a, b) => a.number - b.number);
  }

  addActivity({ learner, activity, startedAt }) {
    const spans = this.spans.get(learner) ?? [];
    this.spans.set(learner, spans);
    const from = seconds(startedAt), last = spans.at(-1);
    // After a broken connection, known entries can come again.
    if (last && last.from > from) return;
    if (last?.from === from) spans.pop();
    spans.push({ activity, from });
    if (spans.length > (this.inAggregate ? MAX_SPANS_IN_AGGREGATE : MAX_SPANS)) spans.shift();
  }

  /** Seconds since the epoch by the controller's clock, or the end of the run. */
  get now() {
    const end = this.federation?.completionTime ?? this.run?.createdAt;
    return end ? seconds(end) : this.absentSince ?? Date.now() / 1000 + this.clockAhead;
  }

  /** Learners and evaluators. */
  get members() {
    return [...this.learners.values(), ...this.evaluators.values()];
  }

  /** Whether there are too many learners for a row each. */
  get inAggregate() {
    return this.learners.size + this.evaluators.size > MAX_ROWS;
  }

  /** False if the federation trains no model. */
  get hasRounds() {
    return this.settings?.hasRounds ?? true;
  }

  get final() {
    return ["Complete", "Failed"].includes(this.federation?.state);
  }

  /** The run's result, once the run has ended or stopped. */
  get result() {
    return this.final || this.run ? this.federation?.result : undefined;
  }

  /** The metrics, matrices and curves to show: those of the result, or else the newest ones. */
  get measured() {
    return this.result ?? this.federation;
  }

  /** What the protocol counts: rounds or versions. */
  get unit() {
    return this.federation?.protocol === "Asynchronous" ? "version" : "round";
  }
}

/** A site that loads its data, or has decided not to take part, has no problem. One that has not returned has no `state`. */
export const isHealthy = ({ state, connected, message }) => (state ? state !== "Lost" : connected) && !message;

const NAMES = new Intl.Collator(undefined, { numeric: true });

export const byName = (a, b) => NAMES.compare(a.id, b.id);
