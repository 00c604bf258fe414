// The numbers behind curves and bars.

import { exactDuration, listed, number, plural, seconds, sentence } from "./format.js";

const MAX_BARS = 120;

/**
 * One entry for each metric that has finite values: {name, training, heldOut, evaluators}, each a list of [version,
 * value] or empty. Accuracy and its like come first, losses last.
 */
export function curves(state) {
  const training = new Map();
  for (const round of state.rounds) {
    for (const [name, value] of Object.entries(round.trainMetrics ?? {})) {
      put(training, name.replace(/^train_/, ""), round.number, value);
    }
  }
  const [heldOut, evaluators] = ["metrics", "evaluatorMetrics"].map((key) => {
    const found = new Map();
    for (const m of allMetrics(state, key)) put(found, m.name, m.version, m.value);
    return found;
  });
  const evaluated = new Set([...heldOut.keys(), ...evaluators.keys()]);
  const order = (name) => `${evaluated.has(name) ? 0 : 1}${metricOrder(name)}`;
  return [...new Set([...training.keys(), ...evaluated])]
    .sort((a, b) => (order(a) < order(b) ? -1 : 1))
    .map((name) => ({
      name, training: points(training.get(name)), heldOut: points(heldOut.get(name)), evaluators: points(evaluators.get(name)),
    }))
    .filter((curve) => curve.training.length || curve.heldOut.length || curve.evaluators.length);
}

/**
 * The `metrics` or `evaluatorMetrics` of all versions. If a version was evaluated again, the newer values count.
 * What external sites add up only for the result is left out, because no other version can be compared with it.
 */
export function allMetrics({ rounds, models, federation, result }, key) {
  const kind = ({ name, pooled }) => `${Boolean(pooled)} ${name}`;
  const ofRounds = new Set(rounds.flatMap((round) => round[key] ?? []).map(kind));
  const metrics = [...rounds, ...models, federation ?? {}].flatMap((document) => document[key] ?? [])
    .filter((metric) => metric.version !== result?.version || !ofRounds.size || ofRounds.has(kind(metric)));
  return [...new Map(metrics.map((metric) => [`${metric.version} ${metric.name}`, metric])).values()];
}

/** Sorts accuracy and its like before losses. */
export const metricOrder = (name) => `${name.includes("loss") ? 1 : 0}${name}`;

function put(metrics, name, version, value) {
  if (!metrics.has(name)) metrics.set(name, new Map());
  metrics.get(name).set(version, value);
}

function points(values = new Map()) {
  return [...values].filter(([, y]) => Number.isFinite(y)).sort(([a], [b]) => a - b);
}

/** What a curve shows, for those who do not see it. `result` is a version whose value is named too. */
export function describeCurve(curve, unit, result) {
  return [["held-out", curve.heldOut], ["training", curve.training], ["evaluators'", curve.evaluators]]
    .filter(([, found]) => found.length)
    .map(([label, found]) => {
      const text = `${label} ${curve.name} ${describeCourse(found, unit)}`;
      // A training metric belongs to the round, and not to the version that it creates.
      const point = found !== curve.training && found.length > 1 && found.find(([version]) => version === result);
      return point ? `${text}, and ${number(point[1])} for the result` : text;
    })
    .join("; ");
}

function describeCourse(found, unit) {
  const [[first, from], [last, to]] = [found[0], found.at(-1)];
  if (first === last) return `${number(from)} at ${unit} ${first}`;
  if (found.every(([, value]) => number(value) === number(from))) return `${number(from)} from ${unit} ${first} to ${last}`;
  return `from ${number(from)} at ${unit} ${first} to ${number(to)} at ${unit} ${last}`;
}

/**
 * Seconds of each phase, and `other` for what no phase accounts for: {first: [round, …], each, phases: {name: [seconds,
 * …]}}. A bar is the mean of `each` rounds.
 */
export function phaseBars(rounds) {
  const each = Math.max(1, Math.ceil(rounds.length / MAX_BARS));
  const groups = [];
  for (let start = 0; start < rounds.length; start += each) groups.push(rounds.slice(start, start + each));
  const names = [...new Set(rounds.flatMap((round) => Object.keys(round.phaseSeconds ?? {})))];
  const phases = {};
  for (const name of names) phases[name] = groups.map((group) => mean(group.map((round) => round.phaseSeconds?.[name] ?? 0)));
  const other = groups.map((group) => mean(group.map(unaccounted)));
  if (other.some((value) => value > 0.01)) phases.other = other;
  return { first: groups.map((group) => group[0].number), each, phases };
}

function unaccounted(round) {
  const known = Object.values(round.phaseSeconds ?? {}).reduce((sum, value) => sum + value, 0);
  return Math.max(0, seconds(round.endedAt) - seconds(round.startedAt) - known);
}

export function describeBars({ phases }, unit) {
  const parts = Object.entries(phases).map(([name, values]) => `${name} ${exactDuration(median(values))}`);
  return `in the median ${unit}: ${parts.join(", ")}`;
}

const mean = (values) => values.reduce((sum, value) => sum + value, 0) / values.length;

function median(values) {
  const sorted = [...values].sort((a, b) => a - b), middle = sorted.length >> 1;
  return sorted.length % 2 ? sorted[middle] : (sorted[middle - 1] + sorted[middle]) / 2;
}

/**
 * One metric of all sites: {name, mean, rows: [{name, kind, points: [{learner, value, text}]}]}. The rows are the
 * federation's model and, where there are any, models trained on one site's data alone. There is no row without finite
 * values. `write(value, evaluation)` returns a point's text.
 */
export function spreadOf(name, evaluations, mean, write = (value) => number(value)) {
  const pointsOf = (key) => evaluations
    .filter((each) => Number.isFinite(each[key]?.[name]))
    .map((each) => ({ learner: each.learner, value: each[key][name], text: write(each[key][name], each) }));
  const federation = { name: "federation", kind: "series-1", points: pointsOf("metrics") };
  const baseline = { name: "local baseline", kind: "series-2", points: pointsOf("localBaseline") };
  const rows = federation.points.length ? [federation, baseline].filter(({ points }) => points.length) : [];
  return { name, mean: Number.isFinite(mean) ? mean : undefined, rows };
}

/** The lowest and the highest value, and how often the federation's model differs from the local baseline. Values that
 * are written alike count as equal. */
export function describeSpread({ rows: [federation, baseline] }) {
  const sorted = federation.points.toSorted((a, b) => a.value - b.value), [lowest, highest] = [sorted[0], sorted.at(-1)];
  const at = ({ text }) => {
    const sites = federation.points.filter((point) => point.text === text).map(({ learner }) => learner);
    return `${text} at ${sites.length > 2 && sites.length === sorted.length ? `all ${sites.length} sites` : listed(sites, 2)}`;
  };
  const range = sentence(lowest.text === highest.text ? at(lowest) : `from ${at(lowest)} to ${at(highest)}`);
  const alone = new Map(baseline?.points.map((point) => [point.learner, point]));
  const signs = federation.points.filter(({ learner }) => alone.has(learner))
    .map(({ learner, value, text }) => (text === alone.get(learner).text ? 0 : Math.sign(value - alone.get(learner).value)));
  if (!signs.length) return range;
  const [above, below, equal] = [1, -1, 0].map((sign) => signs.filter((each) => each === sign).length);
  const [count, words] = equal === signs.length ? [equal, "About equal to"] : above >= below ? [above, "Above"] : [below, "Below"];
  const opposite = above && below ? `, and ${above >= below ? "below" : "above"} it at ${Math.min(above, below)}` : "";
  return `${range} ${words} the local baseline at ${count} of ${plural(signs.length, "site")}${opposite}.`;
}

/** Round numbers from `low` to `high`, about `count` of them. */
export function ticks(low, high, count, whole = false) {
  const rough = (high - low) / count, power = 10 ** Math.floor(Math.log10(rough));
  const factors = whole ? [1, 2, 5, 10] : [1, 2, 2.5, 5, 10];
  const step = Math.max(factors.find((factor) => factor * power >= rough * 0.999) * power, whole ? 1 : 0);
  const first = Math.ceil(low / step - 1e-9), found = [];
  for (let n = first; n * step <= high + step * 1e-9 && found.length < 50; n++) found.push(n * step);
  return found;
}
