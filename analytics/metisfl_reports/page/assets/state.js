// What is known of the federation: the sum of all events, or the content of a report.

import { seconds } from "./format.js";

const MAX_ROWS = 200;
const MAX_SPANS = 500;
const MAX_SPANS_IN_AGGREGATE = 50;
const MIN_LOSS_SECONDS = 1;
const FIELDS = ["actions", "absent", "settings", "federation", "endsBy", "models", "evaluations", "statistics", "analysisViews", "run"];

export class State {
  constructor() {
    this.actions = [];
    this.absent = "";
    /** When the controller ended, as seconds since the epoch. */
    this.absentSince = undefined;
    /** How the local run has ended, until it is continued. */
    this.ending = undefined;
    this.isDisconnected = false;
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
    /** For each learner that was lost and has returned, the seconds of each absence, by its start. */
    this.losses = new Map();
    /** Seconds by which the controller's clock is ahead of this machine's. */
    this.clockAhead = 0;
  }

  /** Take in one ChangesDocument. A field that is missing is as before. */
  apply(changes) {
    if (this.federation && changes.federation?.incarnation > this.federation.incarnation) this.forgetMembers();
    for (const name of FIELDS) if (changes[name] !== undefined) this[name] = changes[name];
    this.ending = changes.ending;
    this.isDisconnected = false;
    this.absentSince = this.absent || this.ending ? this.absentSince ?? this.clock : undefined;
    for (const name of ["learners", "evaluators"]) {
      for (const learner of changes[name] ?? []) this[name].set(learner.id, learner);
    }
    for (const id of changes.gone ?? []) this.learners.delete(id) || this.evaluators.delete(id);
    if (changes.rounds) this.addRounds(changes.rounds);
    for (const activity of changes.activities ?? []) this.addActivity(activity);
  }

  /** Stop the time until the next event. */
  disconnect() {
    this.isDisconnected = true;
    this.absentSince ??= this.clock;
  }

  /** What learners did has ended with the earlier controller. The new one sends all of its own learners. */
  forgetMembers() {
    for (const spans of this.spans.values()) spans.push({ activity: "Left", from: Math.max(this.now, spans.at(-1).from) });
    this.learners.clear();
    this.evaluators.clear();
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
    if (last?.activity === "Lost" && from - last.from >= MIN_LOSS_SECONDS) {
      this.losses.set(learner, (this.losses.get(learner) ?? new Map()).set(last.from, from - last.from));
    }
    spans.push({ activity, from });
    if (spans.length > (this.inAggregate ? MAX_SPANS_IN_AGGREGATE : MAX_SPANS)) spans.shift();
  }

  /** Seconds since the epoch by the controller's clock. */
  get clock() {
    return Date.now() / 1000 + this.clockAhead;
  }

  /** Whether the page's server has ended or does not answer, so that it takes no requests. */
  get isAway() {
    return this.isDisconnected || Boolean(this.ending);
  }

  /** Whether what the page shows is happening now. */
  get isLive() {
    return !this.run && !this.absent && !this.isAway;
  }

  /** The time of `clock`, or the end of the run. */
  get now() {
    const end = this.federation?.completionTime ?? this.run?.createdAt;
    return end ? seconds(end) : this.absentSince ?? this.clock;
  }

  /** Learners and evaluators. */
  get members() {
    return [...this.learners.values(), ...this.evaluators.values()];
  }

  /** What the page calls a learner: the name of its site if that has one, and otherwise its own. */
  nameOf(id) {
    return (this.learners.get(id) ?? this.evaluators.get(id))?.site ?? id;
  }

  /** Whether the run has failed. Its federation may not have ended, or may be complete. */
  get hasFailed() {
    return Boolean(this.run?.hasFailed) || (this.ending ?? this.federation)?.state === "Failed";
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

  /** The names of the learners that are lost, unless their connection has only just closed. */
  get lost() {
    const isLost = (span) => span?.activity === "Lost" && this.now - span.from >= MIN_LOSS_SECONDS;
    return this.members.map(({ id }) => id).filter((id) => isLost(this.spans.get(id)?.at(-1)));
  }

  /** The run's result, once the run has ended or stopped. */
  get result() {
    return this.final || this.run || this.ending?.report ? this.federation?.result : undefined;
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
