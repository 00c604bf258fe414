// What the model predicts, and which version is the result, for readers who do not know the project.

import { element, find, folded, show } from "./elements.js";
import { plural } from "./format.js";

const MAX_LISTED = 12;

export class AboutSection {
  static fields = ["federation", "settings", "evaluations", "run", "ending"];

  update(state) {
    const facts = [...predictionFacts(state), ...resultFacts(state)], shown = JSON.stringify(facts);
    if (shown === this.shown) return;
    this.shown = shown;
    show(find("#about"), facts.length > 0);
    find("#about").replaceChildren(...facts.flatMap(([label, text, names = []]) =>
      [element("dt", {}, label), element("dd", {}, text, nameList(names))]));
  }
}

function nameList(names) {
  const list = names.join(", ");
  return names.length > MAX_LISTED ? folded(`show all ${names.length}`, list) : list;
}

/** Each fact is [label, text, names]. The outputs of the model count, because a learner may regroup the target's values. */
function predictionFacts({ settings, measured }) {
  const { target, event, inputs, classes: declared = [] } = settings?.prediction ?? {};
  const [matrix] = [...measured.confusionMatrices ?? [], ...measured.partialConfusionMatrices ?? []];
  const fits = !matrix || matrix.counts.length === declared.length;
  const classes = matrix?.classes && !(fits && target) ? matrix.classes : fits ? declared : [];

  const facts = [];
  if (event) facts.push(["Predicts", `the time (${target}) until the event (${event})`]);
  else if (classes.length) facts.push(["Predicts", `${target ? `${target}, as ` : ""}one of ${classes.length} classes: `, classes]);
  else if (target) facts.push(["Predicts", target]);
  if (classes.length === 2 && !event) facts.push(["Positive class", classes[1]]);
  if (inputs) facts.push(["From", `${plural(inputs.length, "column")}: `, inputs]);
  return facts;
}

function resultFacts({ result, federation, evaluations, learners, hasRounds, final, settings, run }) {
  if (!result || !hasRounds) return [];
  const { best, globalModel, trainedOn, hasPersonalTensors } = federation;
  let text = `version ${result.version}, the final one`;
  if (hasPersonalTensors) text += ", together with each site's personal tensors";
  else if (best) {
    const metric = `${best.source === "Evaluators" ? "evaluators' " : ""}${best.metric}`;
    text = `version ${result.version} of ${globalModel.version}, which has the best ${metric}${final ? "" : " so far"}. ` +
      "That choice makes this value slightly optimistic.";
  }
  if (result.untrained) text = `version 0, which is untrained${final ? "" : " so far"}.`;
  const facts = [["Result", text]];
  if (federation.namedModels) facts.push(["Named models", "", federation.namedModels]);
  for (const caveat of federation.caveats ?? []) facts.push(["Caution", caveat.text]);
  if (run?.baseline?.verdict) facts.push(["Caution", run.baseline.verdict]);
  if (trainedOn) facts.push(["Trained on", trainedOnText(trainedOn)]);
  if (result.metrics?.length) facts.push(["Tested on", testedOnText(result, evaluations.filter(({ learner }) => learners.has(learner)))]);
  if (result.metrics?.length && settings?.prediction?.heldOut) facts.push(["Held out", settings.prediction.heldOut]);
  return facts;
}

/** The sites are only counted if all of them share their own metrics. */
function testedOnText({ version, metrics }, evaluations) {
  const examples = Math.max(...metrics.map((metric) => metric.examples)), text = plural(examples, "held-out example");
  const sites = evaluations.filter((each) => each.version === version);
  return sites.reduce((sum, site) => sum + site.examples, 0) === examples ? `${text} at ${plural(sites.length, "site")}` : text;
}

/** As `TrainedOn` in `metisfl.api.documents`. */
function trainedOnText({ examples, learners, members, missing = [] }) {
  if (!learners) return "none of this run's examples";
  const text = `${plural(examples, "example")} at ${learners} of ${plural(members, "site")}`;
  if (!missing.length) return text;
  return `${text}; none from ${missing.join(", ")}${learners + missing.length < members ? " and others" : ""}`;
}
