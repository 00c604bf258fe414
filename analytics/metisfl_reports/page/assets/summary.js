// The top of the page: state, progress, the metrics, and what the run waits for.

import { activityText } from "./activities.js";
import { Coverage } from "./coverage.js";
import { element, find, resize, setText, show } from "./elements.js";
import { duration, listed, number, plural, seconds, size, wholeDuration, supported } from "./format.js";
import { isHealthy } from "./state.js";

const STATES = {
  WaitingForLearners: ["Waiting for learners", "warn"],
  Initialising: ["Fetching the initial model", ""],
  Training: ["Training", ""],
  Evaluating: ["Evaluating", ""],
  Delivering: ["Delivering the model", ""],
  Complete: ["Complete", "good"],
  Failed: ["Failed", "bad"],
  Interrupted: ["Interrupted", "warn"],
};
const MAX_NAMES = 3;
const MAX_LEARNER_METRICS = 4;
const MAX_EVALUATOR_METRICS = 2;

/** A text for the run's state, and its colour. */
function stateLabel({ federation, absent, ending, isDisconnected, run, final, hasFailed, actions, analysisViews }) {
  if (run && hasFailed) return STATES.Failed;
  if (run && !final) return ["Unfinished", "warn"];
  if (ending && ending.state !== "Complete") return STATES[ending.state];
  if (isDisconnected && !final) return ["Not connected", "warn"];
  if (absent) return absentLabel(absent);
  if (actions.includes("resume") && !final) return [federation?.round ? "Pausing" : "Paused", "warn"];
  if (federation?.state === "Complete" && !Object.values(analysisViews ?? {}).every(({ hasEstimates }) => hasEstimates)) return ["Results missing", "warn"];
  return STATES[federation?.state] ?? ["Connecting", "warn"];
}

/** `absent` may begin with the condition of the Federation object that says most, which is then the label. */
const CONDITION = /^(Suspended|Complete|Failed)(: |$)/;

function absentLabel(absent) {
  const condition = CONDITION.exec(absent)?.[1];
  return [condition ?? "Not running", STATES[condition]?.[1] ?? "warn"];
}

export function showSummary(state) {
  const { federation, settings, run, absent, ending, unit } = state, [label, colour] = stateLabel(state);
  setText(find("#name"), settings?.name ?? federation?.name ?? "");
  setText(find("#shape"), settings ? `${settings.shape}; ${settings.goal}` : "");
  setText(find("#state"), label);
  find("#state").className = `state ${colour}`;
  setText(find("#status"), absent.replace(CONDITION, "") || run?.ending || ending?.message || statusText(state));
  showErrors(state);
  showNextSteps(state);
  showLosses(state);
  // The publication of a federation with a model has only the statistics.
  const hasModel = Boolean(federation?.globalModel);
  const hasExactStatistics = Boolean(state.statistics) && !state.statistics.countError;
  show(find("#audience"), !hasModel && (hasExactStatistics || Object.keys(state.analysisViews ?? {}).length > 0));
  show(find("#statistics-audience"), hasModel && hasExactStatistics);
  show(find("#progress"), Boolean(federation));
  if (!federation) return;
  const { name, committedRounds, maxRounds } = federation;
  const rounds = maxRounds ? `${committedRounds} of ${plural(maxRounds, unit)}` : plural(committedRounds, unit);
  const reached = state.hasRounds ? rounds : "";
  setText(find("#reached"), reached);
  find("#progress").value = federation.state === "Complete" ? 1 : committedRounds / (maxRounds || Infinity);
  find("#progress").className = colour;
  document.title = `${name}: ${!state.isLive || state.final || !reached ? label.toLowerCase() : reached}`;
  showFigures(state);
  showComparedNames(federation);
  showTimes(state);
}

/** The learners' last errors in a run that has failed, unless the status already quotes them. */
function showErrors(state) {
  const status = find("#status").textContent;
  const failed = state.hasFailed ? state.members.filter(({ message }) => message && !status.includes(message)) : [];
  const texts = [...Map.groupBy(failed, ({ message }) => message)]
    .map(([message, learners]) => `${listed(learners.map(({ id }) => state.nameOf(id)))}: ${message}`);
  if (texts.length > MAX_NAMES) texts.splice(MAX_NAMES, Infinity, "The table of learners has further errors.");
  const list = find("#errors");
  resize(list, texts.length, () => element("p"));
  texts.forEach((text, index) => setText(list.children[index], text));
}

/** Where the files of a local run are, and how it goes on. */
function showNextSteps({ ending, run }) {
  const steps = [];
  if (run?.log) steps.push(["The log in the run's folder is", run.log]);
  if (ending?.log) steps.push(["The log is", ending.log]);
  if (ending?.report) steps.push(["The report is", ending.report]);
  const advice = ending?.state === "Failed" ? "After fixing this, continue with" : "Continue with";
  if (ending?.command) steps.push([advice, ending.command]);
  const list = find("#next");
  resize(list, steps.length, () => element("p", {}, element("span"), " ", element("code")));
  steps.forEach((texts, index) => texts.forEach((text, part) => setText(list.children[index].children[part], text)));
}

/** The learners that are lost, or were. A report has their restarts and its timeline instead. */
function showLosses(state) {
  const { lost, losses, run } = state;
  const texts = lost.map((id) => `${state.nameOf(id)} is lost`);
  for (const [id, absences] of losses) {
    const total = [...absences.values()].reduce((sum, each) => sum + each);
    if (!lost.includes(id)) texts.push(`${state.nameOf(id)} was lost ${absences.size > 1 ? `${absences.size} times, ` : ""}for ${duration(total)}`);
  }
  const others = texts.length > MAX_NAMES ? `; and ${texts.length - MAX_NAMES} more` : "";
  setText(find("#losses"), `${texts.slice(0, MAX_NAMES).join("; ")}${others}.`);
  show(find("#losses"), !run && texts.length > 0);
}

function showComparedNames({ comparedNames }) {
  show(find("#names"), Boolean(comparedNames));
  if (!comparedNames) return;
  const lists = comparedNames.map(({ kind, count, unchecked = [], uncheckedCount = 0 }) => {
    const others = uncheckedCount > unchecked.length ? ` and ${uncheckedCount - unchecked.length} more` : "";
    return `${kind === "columns" ? "inputs of the model" : kind} (${count}${uncheckedCount ? `, not at ${unchecked.join(", ")}${others}` : ""})`;
  });
  const none = "No names were compared, so nothing shows whether sites order classes, columns and tokens alike.";
  setText(find("#names"), lists.length ? `Names compared between the learners: ${lists.join("; ")}.` : none);
}

/** What changes with time alone. */
function showTimes(state) {
  const { federation, endsBy, run, final, isLive, actions } = state;
  const moves = endsBy && seconds(endsBy) > state.now && !final && isLive && !actions.includes("resume");
  setText(find("#left"), moves ? `about ${wholeDuration(seconds(endsBy) - state.now)} left` : "");
  const elapsed = find("#elapsed");
  if (!elapsed || !federation?.startTime) return;
  // In a pause, the inactive time grows in steps, so that the difference would go back and forth.
  if (federation.reason === "Paused" && elapsed.textContent) return;
  const active = state.now - seconds(federation.startTime) - (federation.inactiveSeconds ?? 0);
  setText(elapsed, (final || run ? duration : wholeDuration)(active));
}

/** What the run does or waits for, in a sentence. */
function statusText({ federation, learners, isDisconnected, final }) {
  if (!federation || (isDisconnected && !final)) return "";
  const { compiling, round, reason, message } = federation;
  if (compiling) return `Compiling kernels, which later runs reuse: ${compiling.ready} of ${compiling.needed}`;
  if (!round || message) return message || reason || "";
  const busy = [...learners.values()].filter(({ connected, activity }) => connected && !["Idle", "Left", "Lost"].includes(activity));
  const arrived = `Round ${round.number}: ${round.contributions} of ${plural(round.participants, "update")} arrived`;
  if (!busy.length || busy.length > MAX_NAMES || busy.length >= round.participants) return arrived;
  return `${arrived}, waiting for ${busy.map((learner) => `${learner.id} (${activityText(learner)})`).join(", ")}`;
}

function showFigures(state) {
  const { federation, run, members, final, learners, isLive, hasRounds, result } = state;
  const { metrics = [], evaluatorMetrics = [] } = state.measured;
  const metric = (label, { value, error, version, pooled, tokens, lower, upper }, coverage = "") => {
    const text = (each) => supported(each, { lower, upper });
    const interval = lower === undefined ? "" : `, 95 % CI ${text(lower)} to ${text(upper)}`;
    const noise = error ? ", ± is the standard error of the privacy noise" : "";
    return { label, value: `${text(value)}${error ? ` ± ${number(error, 2)}` : ""}`, remark: `version ${version}, ${pooled ? "pooled" : `mean over ${tokens ? "tokens" : "sites"}`}${interval}${coverage}${noise}` };
  };
  const coverage = new Coverage(state);
  const figures = [
    ...metrics.slice(0, MAX_LEARNER_METRICS).map((each) => metric(each.name, each, coverage.remark(each))),
    ...evaluatorMetrics.slice(0, MAX_EVALUATOR_METRICS + (hasRounds ? 0 : MAX_LEARNER_METRICS))
      .map((each) => metric(`evaluators' ${each.name}`, each)),
  ];
  if (run?.baseline) {
    const { metric: name, value, method } = run.baseline;
    figures.push({ label: `baseline ${name}`, value: supported(value, metrics.find((each) => each.name === name)), remark: method });
  }
  if (federation.best && !federation.hasPersonalTensors) {
    const { metric: name, source, value, version } = federation.best, title = `${source === "Evaluators" ? "evaluators' " : ""}${name}`;
    const isShown = result && figures.some(({ label }) => label === title);
    const measured = source === "Learners" && federation.result?.metrics?.find((each) => each.name === name);
    const remark = `version ${version}${measured ? coverage.remark(measured) : ""}`;
    if (!isShown && federation.best.voters == null) figures.push({ label: `best ${title}`, value: number(value), remark });
    if (federation.best.remark) figures.push({ label: "result", value: `version ${version}`, remark: federation.best.remark });
  }
  if (federation.privacy) {
    const { epsilon, budget, delta, unit, unknown, covers = [], notCovered = [] } = federation.privacy;
    const where = unit === "Learner" ? "" : ", in one site's records";
    const remark = `of ${budget} per ${unit.toLowerCase()}, δ ${delta}${where}${unknown ? "; the total is unknown" : ""}`;
    figures.push({ label: "privacy spent", value: `ε ${unknown ? "≥ " : ""}${epsilon.toPrecision(3)}`, remark });
    const exposed = federation.privacy.epsilonWithoutMasks;
    const masks = exposed ? ` It rests on the masks, and is ${exposed.toPrecision(3)} without them.` : "";
    setText(find("#guarantee"), `ε covers ${covers.join(", ")}. It does not cover ${notCovered.join(", ")}.${masks}`);
    show(find("#guarantee"), covers.length > 0);
  }
  if (!final && isLive && (hasRounds || federation.desiredLearners)) {
    const problems = members.filter((learner) => !isHealthy(learner)).length;
    const connected = [...learners.values()].filter((learner) => learner.connected).length;
    const value = `${connected} of ${federation.desiredLearners}`;
    figures.push({ label: "learners", value, remark: problems ? `${problems} with a problem` : "connected", kind: problems ? "bad" : "" });
  }
  // The federation's counters begin at 0 with each start of the controller, but its rounds are stored.
  const bytesOf = ({ bytesSent, bytesReceived }) => bytesSent + bytesReceived;
  const traffic = size(Math.max(bytesOf(federation), state.rounds.reduce((sum, round) => sum + bytesOf(round), 0)));
  if (federation.startTime) figures.push({ label: "time", id: "elapsed" });
  if (hasRounds) figures.push({ label: "traffic", value: traffic, remark: "models sent and received" });
  const list = find("#figures");
  resize(list, figures.length, () =>
    element("div", {}, element("dt"), element("dd", { class: "value" }), element("dd", { class: "remark" })));
  figures.forEach(({ label, value, remark = "", kind = "", id = "" }, index) => {
    const [title, shown, below] = list.children[index].children;
    setText(title, label);
    if (!id || shown.id !== id) setText(shown, value ?? "");
    if (shown.id !== id) shown.id = id;
    setText(below, remark);
    below.className = `remark ${kind}`;
  });
}

export function showNotice(text) {
  const notice = find("#notice");
  setText(notice, text);
  show(notice, Boolean(text));
}
