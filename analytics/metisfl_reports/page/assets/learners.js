// Learners and evaluators as tables, or as one row for each group if there are many.

import { activityText, kindOf, stateName } from "./activities.js";
import { element, find, setText, show } from "./elements.js";
import { exactDuration, percent } from "./format.js";
import { updateTimes } from "./spans.js";
import { byName, isHealthy } from "./state.js";
import { SortableTable } from "./table.js";

const MAX_PROBLEMS = 50;
const HELD_OUT_COLUMN = { title: "held-out examples", number: true, cell: ({ testExamples }) => testExamples };
/** Each is left out if no learner has its field, as when participants are secret. */
const ACCOUNT_COLUMNS = [
  { title: "rounds in the result", field: "resultRounds", number: true, cell: ({ resultRounds }) => resultRounds ?? "–" },
  { title: "share of examples", field: "exampleShare", number: true, cell: ({ exampleShare }) => percent(exampleShare) },
  { title: "share of weight", field: "weightShare", number: true, cell: ({ weightShare }) => percent(weightShare) },
  { title: "last version", field: "lastVersion", number: true, cell: ({ lastVersion }) => lastVersion ?? "–" },
];

export class LearnersSection {
  static fields = ["learners", "evaluators", "gone", "federation", "absent", "ending", "rounds"];

  constructor() {
    this.groups = new SortableTable("Learner groups");
    this.problems = element("p", { class: "soft" });
    this.learners = new SortableTable("Learners");
    this.none = element("p", { class: "soft" }, "No learner has joined yet.");
    this.notJoined = element("p", { class: "soft" });
    this.evaluators = new SortableTable("Evaluators");
    find("#learners").append(this.groups.node, this.problems, this.learners.node, this.none, this.notJoined);
    find("#evaluators").append(this.evaluators.node);
  }

  update(state) {
    const learners = [...state.learners.values()].sort(problemsFirst);
    const evaluators = [...state.evaluators.values()].sort(problemsFirst);
    show(find("#learners"), state.hasRounds || state.federation.desiredLearners > 0);
    show(this.groups.node, state.inAggregate);
    if (state.inAggregate) {
      const hasRows = learners.some(({ usableRows }) => usableRows);
      this.groups.update(hasRows ? [...GROUP_COLUMNS, GROUP_ROWS_COLUMN] : GROUP_COLUMNS, groupsOf(learners), ([name]) => name);
    }
    const unhealthy = learners.filter((learner) => !isHealthy(learner));
    const shown = state.inAggregate ? unhealthy.slice(0, MAX_PROBLEMS) : learners;
    setText(this.problems, `Learners with a problem${unhealthy.length > shown.length ? `: the first ${shown.length} of ${unhealthy.length}` : ""}`);
    show(this.none, !learners.length);
    const notJoined = state.federation?.notJoined ?? [];
    show(this.notJoined, notJoined.length > 0);
    setText(this.notJoined, `Not yet joined: ${notJoined.join(", ")}`);
    show(this.problems, state.inAggregate && shown.length > 0);
    updateLearners(this.learners, state, shown, [
      { title: "learner", cell: ({ id }) => id },
      ...(state.hasRounds ? [
        { title: "rounds", number: true, cell: ({ contributions }) => `${contributions} of ${state.federation.committedRounds}` },
        ...timeColumns(state),
        { title: "training examples", number: true, cell: ({ trainExamples }) => trainExamples },
        HELD_OUT_COLUMN,
        ...rowColumns(shown),
        ...accountColumns(state, shown),
      ] : []),
    ]);
    show(find("#evaluators"), evaluators.length > 0);
    updateLearners(this.evaluators, state, evaluators, [
      { title: "evaluator", cell: ({ id }) => id },
      { title: "versions evaluated", number: true, cell: ({ evaluations }) => evaluations },
      { title: "missed", number: true, cell: ({ missed }) => missed },
      HELD_OUT_COLUMN,
      ...rowColumns(evaluators),
    ]);
  }
}

function updateLearners(table, state, learners, [name, ...counts]) {
  const { run, isLive } = state, hasLabels = learners.some(({ id }) => state.nameOf(id) !== id);
  const hasErrors = learners.some(({ message }) => message), hasCode = learners.some(({ codeSha256 }) => codeSha256);
  show(table.node, learners.length > 0);
  table.update([
    name,
    ...(hasLabels ? [{ title: "site", cell: ({ id }) => state.nameOf(id) }] : []),
    ...(isLive ? [{ title: "now", cell: activityCell }] : []),
    ...(hasErrors ? [{ title: "last error", kind: "error", cell: ({ message }) => message }] : []),
    ...counts,
    ...(hasCode ? [{ title: "code", cell: (learner) => codeOf(learner, run).slice(0, 10) }] : []),
    ...(Object.keys(run?.restarts ?? {}).length ? [{ title: "restarts", number: true, cell: ({ id }) => run.restarts[id] ?? 0 }] : []),
  ], learners, ({ id }) => id);
}

/** A report shows the code that made the result, and the live page the code that runs now. */
function codeOf({ codeSha256 = "", resultCodeSha256 = codeSha256 }, run) {
  return run ? resultCodeSha256 : codeSha256;
}

/** Until the run has ended, the shares describe its newest version, so the report of an earlier result leaves them out. */
function accountColumns({ run, final }, learners) {
  const known = ACCOUNT_COLUMNS.filter(({ field }) => learners.some((learner) => learner[field] !== undefined));
  return run && !final && known[0]?.field === "resultRounds" ? known.slice(0, 1) : known;
}

/** The column of the time that each learner's last update took, if that is known. */
function timeColumns(state) {
  const times = state.inAggregate ? new Map() : updateTimes(state), value = ({ id }) => times.get(id);
  const cell = (learner) => (times.has(learner.id) ? exactDuration(value(learner)) : "–");
  return times.size ? [{ title: "time in last round", number: true, value, cell }] : [];
}

/** The column of the rows used, unless no learner reports them, as when its own code loads the data. */
function rowColumns(learners) {
  const isKnown = learners.some(({ usableRows, partitions }) => usableRows || partitions);
  return isKnown ? [{ title: "rows used", number: true, cell: rowsUsed }] : [];
}

function rowsUsed({ trainExamples, testExamples, usableRows, partitions }) {
  const part = partitions ? `1 of ${partitions} partitions` : "";
  return usableRows ? { text: `${trainExamples + testExamples} of ${usableRows}`, title: part } : part || "–";
}

/** The range of the shares of their rows that these learners use: `33.1 % to 100.0 %`. */
function sharesOfRows(learners) {
  const shares = learners.filter(({ usableRows }) => usableRows)
    .map(({ trainExamples, testExamples, usableRows }) => (trainExamples + testExamples) / usableRows);
  if (!shares.length) return "–";
  const least = percent(Math.min(...shares)), most = percent(Math.max(...shares));
  return least === most ? least : `${least} to ${most}`;
}

function activityCell(learner) {
  return { text: activityText(learner), kind: `activity ${kindOf(learner.state === "Lost" ? "Lost" : learner.activity)}` };
}

const problemsFirst = (a, b) => isHealthy(a) - isHealthy(b) || byName(a, b);

const GROUP_COLUMNS = [
  { title: "group", cell: ([name]) => name },
  { title: "connected", number: true, cell: ([, members]) => `${members.filter(({ connected }) => connected).length} of ${members.length}` },
  { title: "with a problem", number: true, cell: ([, members]) => members.filter((learner) => !isHealthy(learner)).length },
  { title: "now", cell: ([, members]) => activityCounts(members) },
];

const GROUP_ROWS_COLUMN = { title: "rows used by each", number: true, cell: ([, members]) => sharesOfRows(members) };

/** [name, learners] of each group. */
function groupsOf(learners) {
  const groups = new Map();
  for (const learner of learners) {
    if (!groups.has(learner.group)) groups.set(learner.group, []);
    groups.get(learner.group).push(learner);
  }
  return [...groups].sort(([a], [b]) => (a < b ? -1 : 1));
}

/** The most frequent first: `40 training, 3 uploading`. */
function activityCounts(learners) {
  const counts = new Map();
  for (const name of learners.map(stateName)) counts.set(name, (counts.get(name) ?? 0) + 1);
  return [...counts].sort(([, a], [, b]) => b - a).map(([name, count]) => `${count} ${name}`).join(", ");
}
