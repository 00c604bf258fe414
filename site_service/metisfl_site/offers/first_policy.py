"""The text of a new `site.yaml`, and the policy with which its data sets begin. Pure."""

from textwrap import indent

from metisfl.sites.floors import MAX_COLUMNS, MAX_VALUES, MIN_COUNT, MIN_EXAMPLES
from metisfl.spec.reading.documents import yaml_text
from metisfl_site.offers.settings import Site

POLICY = f"""\
# What any study may ask of this data set. To use a field that is commented out, remove its "# ".
# A permission that is not set allows nothing. A limit that is not set has its floor, if it has one.

# ---- How updates are protected. They need masks, encryption or this site's noise, unless you approve a study
# ---- whose page says that it has none.
# plainUpdates: false  # false: refuse even such a study. true: also allow it without your approval, for KnownCode.
# secureAggregation: {{minContributors: 3}}  # Require masks, and so many contributors to each sum.
# differentialPrivacy: {{maxEpsilon: "8"}}  # Require noise, within one budget for all studies. Rules out analyses.

# ---- Training
gradientSteps: true  # An update may be the gradient of all rows. New projects for tables and images need this.
sendInitialModel: true  # The site may supply the untrained model.
# modelStatistics: true  # That model may show statistics of this site's rows, such as the first centres of k-means.
merge: true  # In a swarm, the site may read and merge the others' updates.
# minExamples: {MIN_EXAMPLES}  # The fewest examples behind any answer. The floor covers only unprotected ones.
# minBatchSize: 16  # The fewest examples in one step.
receivedValues: []  # Names of the values that a study's own rule may give to its code.
sentValues: []  # Names of the values that the code may send back, without masks or noise.

# ---- Metrics. The coordinator reads this site's loss, accuracy and AUC.
# metrics: [loss, accuracy, auc, recall, precision, confusion_matrix, rmse, r2]  # Send only these. [] withholds all.
# ---- The intervals of all sites need that list. Add what you remove from it to maskedMetrics, to keep them.
maskedMetrics: [calibration, c_index]  # Further metrics, which leave only in masked totals over several sites.
# metricDetails: true  # Also send histograms of scores, and the cells behind precision and recall, without masks.
intervals: true  # This site's own 95 % intervals and rounded events, and masked sums for those of all sites.
fineScores: true  # Those masked sums include a finer histogram, for the AUC of risks that lie close together.
subgroups: true  # Those masked sums also for each value of the categories that a study names, such as sex.
maskedVotes: true  # While a site is absent, this one votes under masks on which version is better.

# ---- Tables
sendStatistics: true  # The site contributes to the counts, means and histograms of the columns.
table:
  # columns: [age, stage, relapse]  # Only these columns may be read.
  # person: patient  # The column that identifies persons. Set it if a person can have several rows.
  # minCount: {MIN_COUNT}  # Results hide counts below a study's minCount, which must be at least this. It is the floor.
  maxColumns: {MAX_COLUMNS}  # The sums of many columns can show a person whose values are known.
  maxValues: {MAX_VALUES}  # Of one category. With many values, most counts and weights describe one row.
  otherValues: false  # true keeps values that fewer than minCount persons have, so a study can ask about one name.
  texts: true  # Columns of free text. Words that fewer than 3 texts or persons have are dropped.
  # minTexts: 1  # Keeps rare words. The model can then show whether a name is in a text.
  # fineTuning: true  # Lets a study fine-tune a text encoder, which can remember single texts.
  splitByTime: false  # true lets a study hold out rows by a date. Two dates reveal the rows between them.
  reportUnits: false  # true tells the coordinator in which columns this site's values differ from the others'.
expressions: false  # true allows `where` and `derived`, with which a study chooses rows.

# ---- Texts and conversations
# unrelatedTexts: true  # No two are about the same person. Otherwise, a study must name the person of each.
# languageModels: true  # Lets a study download and fine-tune a language model, which can repeat its training texts.

# ---- Analyses
analyses: []  # The types that may run: Table, Glm, Cox, KaplanMeier, BoostedTrees, or a custom one's module:Class.
# regressionDetails: Masked  # Allow further sums of a regression, which can cover a single row.
# minTimeStep: "30"  # The shortest step of a survival curve, in the unit of its time.
# rowSets: Distinct  # Refuse an analysis whose rows differ by a few from an earlier one's. Warn only tells you.
# ---- Without this field, a study is refused if the whole file differs by a few persons from an earlier study's.
# rowSetExceptions: []  # Studies that rowSets does not refuse, as their refusals name them.
showOwnSums: false  # true lets results show groups that too few sites have for masks to hide them.

# ---- Code
# entrypoints: ["learner:MyLearner"]  # Only these classes may be imported.
# parameters: {{hidden: ["32", "64"]}}  # A study may set only these. In any case, only the site names `data`.

# ---- How often the data may be used, by all studies together
# dataset: patients  # The name of the record that counts this. By default, that of the data set.
# maxTrainings: 1000
# maxEvaluations: 1000
# maxStatistics: 10
# maxSums: 1000
"""
"""Floors are commented out where the same value in a policy would refuse more, such as studies with noise. So
are fields that a coordinator of the oldest peer's release could not read in the site's description."""


def settings_text(site: Site) -> str:
    """Return `site.yaml` for a new site. A data set for which no policy is set gets `POLICY`."""
    document = site.model_dump(mode="json", by_alias=True, exclude_unset=True)
    datasets = document["spec"].pop("datasets")
    if not datasets:
        example = "datasets:\n" + indent(
            _dataset_text("patients", {"parameters": {"data": "/data/patients.csv"}}), "  "
        )
        return yaml_text(document) + indent(example, "  # ")
    texts = (_dataset_text(name, dataset) for name, dataset in datasets.items())
    return yaml_text(document) + "  datasets:\n" + indent("".join(texts), "    ")


def _dataset_text(name: str, dataset: dict[str, object]) -> str:
    text = yaml_text({name: dataset})
    return text if "policy" in dataset else text + "  policy:\n" + indent(POLICY, "    ")
