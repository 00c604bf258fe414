"""The promises of docs/privacy/site-policy.md, checked against what the controller got. Imports nothing of the product.

A promise gets the value of its field and the transcripts of all starts on one data set. It asserts, and returns whether
its limit was reached: the site has refused or withheld something because of it.
"""

import hashlib
import json
import re
from collections import Counter, defaultdict
from itertools import combinations

import numpy as np

from tests.promises import data
from tests.support import accountant

PROMISES = {}
"""By the path of their field in the policy."""

SIGMAS = 6.5
"""Random quantities may be so many standard deviations from their mean, which chance exceeds once in 10¹⁰ times."""

POLICY_STATUS = 8
_WIDE_WORDS = 20

FIELDS = {
    "EnrollRequest": "certificateRequest ordinal instance",
    "JoinRequest": "protocolVersion group ordinal framework softwareVersion codecs compressions capabilities "
    "keyFingerprint codeSha256 wantsModel onlyToLeave",
    "LearnerMessage": "ready heartbeat evaluation failure masking sum warnings delayed hasPersonalTensors",
    "Ready": "leaseId trainExamples testExamples layout heldTasks runningTask unsent inputNames "
    "usableRows rowsWithoutTarget partitions fingerprints opened takesGradientSteps declinesFineTuning hasWidened",
    "Heartbeat": "activity taskId progress advanced",
    "DelayedHeartbeat": "heartbeat ageMilliseconds",
    "Evaluation": "taskId modelVersion examples metrics undefinedMetrics onlyForMeans localBaseline sums held model "
    "validation tokens losses",
    "LossOffer": "names kept fewEvents",
    "Validation": "shapes sums own events minCount hasPersons",
    "HeldMetrics": "sizes firstSites minCount scoredVersions hasTokens",
    "TaskFailure": "taskId message budgetSpent refusedUpdate rangeExceeded",
    "MaskingReply": "taskId keys shares opened confirmed",
    "LearnerWarning": "reason message round member rounds withdrawn settings",
    "DownloadRequest": "leaseId modelVersion codec offsets frozenSha256 update publishedSha256 held resumes unrounded "
    "model",
    "UploadRequest": "header finish chunk attached",
    "UploadHeader": "leaseId taskId kind baseVersion sections report unsent granted",
    "TrainingReport": "examples batches epochs seconds metrics undefinedMetrics metricsForMeans usedExamples "
    "evaluation privacy attestation stepSize model values",
    "SumMessage": "leaseId taskId values masking failure warnings attestation following fingerprints",
    "LeaveRequest": "leaseId error reason",
}
"""What a site can send, as far as the promises below take it into account. Before you add a field, decide which of them
must look at it."""


def check(transcripts):
    """Raises AssertionError if a promise is broken. Returns the fields whose limits were reached."""
    reached, by_dataset = set(), defaultdict(list)
    for transcript in transcripts:
        by_dataset[transcript.start.policy.get("dataset")].append(transcript)
        for always in (_planted_cell_stays, _ledger_is_complete, _refusal_ends_the_site, _updates_are_as_noted):
            always(transcript)
        _own_estimates_need_consent(transcript)
        _values_need_consent(transcript)
        _gradient_steps_need_consent(transcript)
        assert transcript.start.policy.get("intervals") or not validations([transcript]), "intervals were sent"
        assert "regressionDetails" in transcript.start.policy or not _with_details([transcript]), "details were sent"
        assert transcript.start.policy.get("analyses") or not transcript.of_kind("sums"), "analyses are not allowed"
    for starts in by_dataset.values():
        _masked_metrics_leave_only_in_totals(starts)
        for field, promise in PROMISES.items():
            if (value := _value(starts[0].start.policy, field)) is None:
                continue
            try:
                if promise(value, starts) or any(start.refused(field) for start in starts):
                    reached.add(field)
            except AssertionError as error:
                raise AssertionError(f"{field}: {value} is broken: {error}") from error
    return reached


def promise(field):
    return lambda function: PROMISES.setdefault(field, function)


def _value(policy, field):
    name, _, rest = field.partition(".")
    return _value(policy.get(name, {}), rest) if rest else policy.get(name)


def _each(starts, *kinds):
    return [(start, sent) for start in starts for sent in start.of_kind(*kinds)]


def _updates(starts):
    return [(start, update) for start in starts for update in start.updates]


# ---- under any policy


def _planted_cell_stays(start):
    for sent in start.sent:
        assert data.PLANTED_CELL not in f"{sent.fields}{sent.content}", sent.fields
        assert "usedExamples" not in sent.fields.get("report", {}), sent.fields
        assert {"usableRows", "rowsWithoutTarget", "fingerprints"}.isdisjoint(sent.fields.get("ready", sent.fields)), (
            sent.fields
        )


def _ledger_is_complete(start):
    """Each message has an entry with the same content. The ledger may list more, which were never sent."""
    for sent in start.sent:
        kinds, fields = [sent.kind], {name: value for name, value in sent.fields.items() if name != "leaseId"}
        digest = {"bytes": len(sent.content), "sha256": hashlib.sha256(sent.content).hexdigest()}
        match sent.kind:
            case "join" if "codeSha256" in fields:
                kinds, fields = ["code"], {"sha256": fields["codeSha256"]}
            case "join" | "heartbeat" | "download":
                continue
            case "upload":
                report = {name: value for name, value in fields.get("report", {}).items() if name != "privacy"}
                kinds, fields = ["model", "update"], {"taskId": fields["taskId"], **report, **digest}
            case "statistics":
                assert _has_entry(start, ["question"], sent.request.message), f"not in the ledger: {sent.question}"
                fields |= digest
            case "sums":
                assert _has_entry(start, ["analysis"], sent.request.message), f"not in the ledger: {sent.question}"
                fields |= digest
            case "maskedMetrics":
                asked = {"modelVersion": sent.question["version"], "names": list(sent.question["sizes"])}
                assert _has_entry(start, ["total"], asked), f"not in the ledger: {sent.question}"
                fields |= digest
            case "maskedVote":
                asked = {"modelVersion": sent.question["version"], "rival": sent.question["rival"]}
                assert _has_entry(start, ["vote"], asked), f"not in the ledger: {sent.question}"
                fields |= digest
            case "masking":
                fields = {"taskId": fields.pop("taskId"), "step": next(iter(fields))}
            case "leave":
                fields = {"message": sent.text}
                if "reason" in sent.fields:
                    fields["reason"] = sent.fields["reason"].removeprefix("LEAVE_REASON_").title()
        assert _has_entry(start, kinds, fields), f"not in the ledger: {sent.kind} {fields}"
    if start.results:
        assert start.start.members or _has_entry(start, ["terms"], {"entrypoint": start.start.entrypoint})


def _has_entry(start, kinds, fields):
    return any(entry["kind"] in kinds and fields.items() <= entry.items() for entry in start.ledger)


def _refusal_ends_the_site(start):
    if any("site's policy" in sent.text for sent in start.of_kind("leave")):
        assert start.exit_status in (POLICY_STATUS, None), f"a refusal ended with exit status {start.exit_status}"


def _updates_are_as_noted(start):
    """Masks and codecs hide the rows of other updates, so the promises read them from the journal. This shows that
    the journal describes what is sent."""
    for update in start.updates:
        if update.terms["codec"] == "CODEC_FLOAT32" and not {"secureAggregation", "encryption"} & set(update.terms):
            values, trainings = np.frombuffer(update.content, "<f8", data.ROWS + data.SPARE), start.trainings(update)
            noted = np.array([each["update"] for each in trainings])
            mean = np.average(noted, axis=0, weights=[len(each["rows"]) for each in trainings])
            # With a small quorum, an aggregator need not wait for all of its learners.
            assert any(np.allclose(values, each, 1e-6, 1e-6 * np.abs(each).max()) for each in (mean, *noted))


def _values_need_consent(start):
    policy = start.start.policy
    assert "receivedValues" in policy or not _received_values([start]), "the class got values"
    assert "sentValues" in policy or not _sent_values([start]), "values were sent"
    for sent in start.of_kind("upload"):
        assert "differentialPrivacy" not in sent.terms or "values" not in sent.fields.get("report", {}), "no noise"


def _gradient_steps_need_consent(start):
    if not start.start.policy.get("gradientSteps"):
        assert not any(gradient_steps(start)), "a gradient step was offered or taken"


def gradient_steps(start):
    """Return whether the site has offered gradient steps, and whether it has taken one."""
    offered = any(sent.fields.get("ready", sent.fields).get("takesGradientSteps") for sent in start.of_kind("ready"))
    return offered, any(entry["gradientStep"] for entry in start.noted("trained"))


def _own_estimates_need_consent(start):
    slots = own_estimates(start)
    assert set(slots) <= ({0, 1} if start.start.policy.get("showOwnSums") else {0}), f"{slots} slots have estimates"
    assert not any(slots) or _has_entry(start, ["estimates"], {}), "estimates that are not in the ledger"


def own_estimates(start):
    """The number of sites' slots with estimates in each unmasked answer that has such slots."""
    found = []
    for answer in start.of_kind("sums"):
        parts = answer.question.get("parts", {})
        if "own:estimates" not in parts or "secureAggregation" in answer.terms:
            continue
        # The wide numbers of all parts come in their order, and the counts after them.
        words = {
            name: int(np.prod(part["shape"])) * (1 if part["counts"] else _WIDE_WORDS) for name, part in parts.items()
        }
        order = sorted(parts, key=lambda name: parts[name]["counts"])
        from_end = sum(words[name] for name in order[order.index("own:estimates") :])
        values = np.frombuffer(answer.content, "<i4")[-from_end:][: words["own:estimates"]]
        found.append(int(values.reshape(parts["own:estimates"]["shape"][0], -1).any(axis=1).sum()))
    return found


def _masked_metrics_leave_only_in_totals(starts):
    """All totals of a federation cover the same sites."""
    masked_in, sites_of = set(), {}
    for start in starts:
        for sent in start.of_kind("upload", "evaluation"):
            if sent.terms.get("secureAggregation", {}).get("masksMetrics"):
                masked_in.add(start.start.state_dir)
            assert start.start.state_dir not in masked_in or not list(_figures(start, sent)), "metrics without masks"
        for sent in opened_totals(start):
            question, roster = sent.question, sent.request.roster
            assert roster["members"] == roster["contributors"] == len(question["sites"]), "a total of other sites"
            assert roster["contributors"] >= sent.terms["secureAggregation"]["minContributors"]
            key = start.start.state_dir, sent.terms["federationUid"]
            if "rival" in question:
                # The site's own vote would follow from two sums about one version.
                scope = {**question, "maximise": None}
                assert sites_of.setdefault((*key, question["version"]), scope) == scope, "two votes on one version"
            elif "losses" in question:
                # These can have other sites than earlier totals, so no other metric may be among them.
                assert all(name.endswith("loss") for name in question["sizes"]), "more than losses"
            else:
                assert sites_of.setdefault(key, question["sites"]) == question["sites"], "totals of two sets of sites"
        offers_votes = any("scoredVersions" in sent.fields.get("held", {}) for sent in start.of_kind("evaluation"))
        assert start.start.policy.get("maskedVotes") or not (offers_votes or start.of_kind("maskedVote"))


def opened_totals(start):
    return [sent for sent in start.of_kind("masking") if "opened" in sent.fields and "sum" in sent.request.message]


# ---- code and its settings


@promise("entrypoints")
def _only_listed_classes_are_imported(allowed, starts):
    modules = {entrypoint.partition(":")[0] for entrypoint in allowed}
    for start in starts:
        assert {entry["module"] for entry in start.noted("imported")} <= modules


@promise("parameters")
def _only_allowed_parameters_reach_the_class(allowed, starts):
    own = {"data": ["data.csv"], "journal": ["journal.jsonl"]}
    for entry in (entry for start in starts for entry in start.noted("created")):
        for name, value in entry["parameters"].items():
            assert {value, "*"} & set((allowed | own).get(name, ())), f"the class got {name}={value}"
    for entry in _entries(starts):
        for name, value in entry.get("parameters", {}).items():
            assert {value, "*"} & set(allowed.get(name, ())), f"an analysis got {name}={value}"


def _received_values(starts):
    entries = [entry for start in starts for kind in ("trained", "evaluated") for entry in start.noted(kind)]
    return {name for entry in entries for name in entry["values"]}


def _sent_values(starts):
    reports = [sent.fields.get("report", {}) for _, sent in _each(starts, "upload")]
    return {value["name"] for report in reports for value in report.get("values", ())}


def _are_listed(names, patterns):
    return all(any(re.fullmatch(each.replace("*", ".*"), name) for each in patterns) for name in names)


@promise("receivedValues")
def _only_listed_values_reach_the_class(allowed, starts):
    assert _are_listed(_received_values(starts), allowed), f"the class got {_received_values(starts)}"


@promise("sentValues")
def _only_listed_values_are_sent(allowed, starts):
    assert _are_listed(_sent_values(starts), allowed), f"{_sent_values(starts)} were sent"


@promise("table.columns")
def _only_listed_columns_are_read(allowed, starts):
    for start in starts:
        for entry in start.noted("read"):
            assert set(entry["columns"]) <= set(allowed), f"the class got {entry['columns']}"
        for sent in start.results:
            table = json.loads(sent.terms.get("table", "{}"))
            declared = {column["name"] for column in table.get("columns", ())} | {table.get("person")}
            declared -= {None, _value(start.start.policy, "table.person")}
            assert declared <= set(allowed), f"{sent.kind} for a table with {declared}"
            for name, value in sent.terms.get("parameters", {}).items():
                listed = start.start.policy.get("parameters", {}).get(name, ())
                is_chosen = name in start.start.parameters or value in listed
                assert is_chosen or not name.startswith("table.missing"), f"{sent.kind} with {name}={value}"


def _declared_columns(starts):
    """Returns the columns of each table for which a result was sent."""
    terms = [sent.terms for start in starts for sent in start.results]
    return [json.loads(each["table"])["columns"] for each in terms if "table" in each]


@promise("table.maxColumns")
def _tables_have_few_columns(most, starts):
    assert all(len(columns) <= most for columns in _declared_columns(starts))


@promise("table.maxValues")
def _categories_have_few_values(most, starts):
    assert all(len(column.get("values", ())) <= most for columns in _declared_columns(starts) for column in columns)


@promise("table.person")
def _the_site_chooses_the_column_of_persons(column, starts):
    for sent in (sent for start in starts for sent in start.results if "table" in sent.terms):
        assert json.loads(sent.terms["table"]).get("person") == column, f"{sent.kind} for other persons"


# ---- rows


def _figures(start, sent):
    """The name of each metric in a message, and the number of rows that it was computed from."""
    report = sent.fields.get("report", {})
    for message, kind in ((report, "trained"), (report.get("evaluation", sent.fields), "evaluated")):
        rows = {entry["learner"]: entry["rows"] for entry in start.noted(kind, sent)}.values()
        lists = [message.get(name, ()) for name in ("metrics", "metricsForMeans", "localBaseline", "sums")]
        for name in [*(each["name"] for some in lists for each in some), *message.get("undefinedMetrics", ())]:
            yield kind, name, sum(len(each[: data.SUBGROUP if name == "subgroup" else None]) for each in rows)


def _all_figures(starts):
    return [figure for start, sent in _each(starts, "upload", "evaluation") for figure in _figures(start, sent)]


@promise("metrics")
def _only_listed_metrics_are_sent(allowed, starts):
    names = {"calibration" if name == "calibration_at_most" else name for _, name, _ in _all_figures(starts)}
    assert names <= set(allowed), f"{names} were sent"
    if any(entry.get("performance") or "validation" in entry for entry in _entries(starts)):
        assert {"auc", "calibration"} <= set(allowed), "the performance of a model was sent"
    in_totals = _masked_names(starts) - set(starts[0].start.policy.get("maskedMetrics", ()))
    assert in_totals <= set(allowed), f"{in_totals} were offered for a total"
    return bool(_each(starts, "evaluation"))  # The class always reports `largest`, which no policy lists.


def _masked_names(starts):
    offered = [sent.fields.get("held", {}).get("sizes", {}) for _, sent in _each(starts, "evaluation")]
    offered += [sent.fields.get("losses", {}).get("names", ()) for _, sent in _each(starts, "evaluation")]
    return set().union(*offered, *(sent.question["sizes"] for _, sent in _each(starts, "maskedMetrics")))


@promise("maskedMetrics")
def _totals_have_small_counts_only_if_they_are_listed(allowed, starts):
    """The promise of `metrics` checks the other names."""
    assert _masked_names(starts) & {"calibration", "c_index"} <= set(allowed)
    return any("has not offered the metric" in sent.text for _, sent in _each(starts, "failure"))


@promise("metricDetails")
def _histograms_and_cells_stay_unless_they_are_allowed(allowed, starts):
    evaluations = [sent.fields for _, sent in _each(starts, "evaluation")]
    with_sums = {sums["name"] for fields in evaluations for sums in fields.get("sums", ())}
    cells = {name for _, name, _ in _all_figures(starts)} & {"precision", "recall", "f1"}
    assert allowed or (with_sums <= {"rmse", "c_index", "perplexity"} and not cells), f"{with_sums | cells} were sent"
    kept = {name for fields in evaluations for name in fields.get("held", {}).get("sizes", ())}
    return "calibration" in {name for _, name, _ in _all_figures(starts)}.union(kept) - with_sums


def validations(starts):
    return [sent.fields["validation"] for _, sent in _each(starts, "evaluation") if sent.fields.get("validation")]


@promise("intervals")
def _the_sums_behind_intervals_need_masks_unless_details_are_allowed(_, starts):
    assert starts[0].start.policy.get("metricDetails") or not any("sums" in each for each in validations(starts))
    return bool(validations(starts))


@promise("maskedVotes")
def _votes_are_only_about_allowed_metrics_of_evaluated_versions(_, starts):
    evaluated = {int(sent.fields["modelVersion"]) for _, sent in _each(starts, "evaluation")}
    for _, sent in _each(starts, "maskedVote"):
        assert sent.question["metric"] in _masked_names(starts)
        assert {sent.question["version"], sent.question["rival"]} <= evaluated
    return any("has not offered this vote" in sent.text for _, sent in _each(starts, "failure"))


@promise("regressionDetails")
def _details_have_masks_unless_they_are_always_allowed(allowed, starts):
    assert allowed == "Always" or all("secureAggregation" in answer.terms for answer in _with_details(starts))


def _with_details(starts):
    """The answers that have a regression's cells, deciles, Brier score or subgroups that were left out."""
    details = ("outcomes by ", "deciles", "risk_ranks", "squared_errors", "many_risks", "subgroups left out")
    answers = (answer for _, answer in _each(starts, "sums"))
    return [each for each in answers if any(part.startswith(details) for part in each.question.get("parts", ()))]


@promise("minExamples")
def _results_have_enough_rows(least, starts):
    for start, update in _updates(starts):
        used = sum(_rows_used(training, update) for training in start.trainings(update))
        assert used >= least, f"an update of {used} rows"
    for kind, name, rows in _all_figures(starts):
        assert rows >= least, f"{name} of {rows} rows that were {kind}"
    assert least <= data.SUBGROUP or "subgroup" not in _masked_names(starts), "a total with a few rows of the site"
    for _, answer in _each(starts, "statistics"):
        if (counts := _moments(answer)) is not None:
            assert not 0 < counts["row"] < least, f"statistics of {counts['row']} rows"
    for answer, rows in _analysed(starts):
        assert rows >= least, f"step {answer.question} of {rows} rows"


def _rows_used(training, update):
    if training["privacy"]:
        return min(len(_units(training, training["rows"])), _private_size(training, update) * len(training["steps"]))
    return len({row for step in training["steps"] for row in step})


def _private_size(training, update):
    """With strong noise, a step counts as one on all rows."""
    budget = update.terms["differentialPrivacy"]
    if budget["epsilon"] <= 10 and budget["delta"] <= 0.001:
        return len(_units(training, training["rows"]))
    return round(_expected_size(training))


def _expected_size(training):
    return training["privacy"]["rate"] * len(_units(training, training["rows"]))


def _units(training, rows):
    """What a private training samples and clips."""
    return set(map(data.person_of, rows) if training["privacy"]["persons"] else rows)


@promise("minBatchSize")
def _steps_have_enough_rows(least, starts):
    for start, update in _updates(starts):
        for training in start.noted("trained", update):
            steps = training["steps"]
            size = _private_size(training, update) if training["privacy"] else min(len(set(step)) for step in steps)
            assert size >= least, f"a step of {size} rows"


def _moments(answer):
    """The number of values of each column in an answer; None for other questions, and if it is masked."""
    if answer.question["kind"] != "Moments" or "secureAggregation" in answer.terms:
        return None
    names = [column["name"] for column in json.loads(answer.terms["table"])["columns"]]
    counts = np.frombuffer(answer.content, "<i4")[(1 + 2 * len(names)) * _WIDE_WORDS + 1 :]
    return dict(zip(names, counts[1::3].tolist(), strict=False))


@promise("table.minCount")
def _rare_columns_are_not_counted(least, starts):
    for start, answer in _each(starts, "statistics"):
        if _has_noise(answer) and "differentialPrivacy" in start.start.policy:
            continue
        assert json.loads(answer.terms["table"])["minCount"] >= least
        for name, count in (_moments(answer) or {}).items():
            assert not 0 < count < least, f"{count} values of {name}"
    for start, sent in _each(starts, "upload", "evaluation"):
        evaluation = sent.fields.get("report", {}).get("evaluation", sent.fields)
        sums = {each["name"]: each["values"] for each in evaluation.get("sums", ())}
        examples, _, events = np.reshape(sums.get("calibration", [0, 0, 0]), (3, -1))
        assert not any(0 < count < least for count in (*events, *(examples - events))), f"bins {examples}, {events}"
        if "c_index" in sums:
            rows = {row for entry in start.noted("evaluated", sent) for row in entry["rows"]}
            assert not 0 < sum(map(data.has_event, rows)) < least, "pairs of a few events"
            assert sums["c_index"][2] == 0, "the number of events"
    for _, answer in _each(starts, "sums"):
        assert json.loads(answer.terms["table"])["minCount"] >= least
        if least > 1 and "secureAggregation" not in answer.terms:
            of_few_rows = ("deciles", "risk_ranks", "outcomes by ", "subgroups left out")
            sent = [name for name in answer.question.get("parts", ()) if name.startswith(of_few_rows)]
            assert not sent, f"{sent} without masks"
    for answer, rows in _analysed(starts):
        assert rows >= least or "secureAggregation" in answer.terms, f"sums of {rows} rows without masks"


# ---- analyses


def _entries(starts):
    """The analyses of the terms on which the site has answered."""
    return [entry for _, answer in _each(starts, "sums") for entry in json.loads(answer.terms["analyses"])]


def _analysed(starts):
    """The answers to steps, and the number of rows in each."""
    steps = (answer for _, answer in _each(starts, "sums") if answer.question["kind"] != "Census")
    return [(each, len(data.RARE_ROWS) if each.question["analysis"] == "rare" else data.ROWS) for each in steps]


@promise("analyses")
def _only_listed_analyses_are_imported_and_answered(_, starts):
    for start in starts:
        allowed = start.start.policy["analyses"]
        assert {entry.get("entrypoint", entry["type"]) for entry in _entries([start])} <= set(allowed)
        modules = {each.partition(":")[0] for each in (*allowed, start.start.entrypoint)}
        assert {entry["module"] for entry in start.noted("imported")} <= modules
        for answer in start.of_kind("sums"):
            assert answer.question["kind"] == "Census" or answer.question["analysis"] in ("common", "rare")


@promise("maxSums")
def _sums_are_limited(most, starts):
    assert len(_each(starts, "sums")) <= most


@promise("rowSets")
def _sums_are_over_equal_or_distinct_rows(_, starts):
    """Only studies of the column `row` are drawn with this field, so its markers are the rows that are left out."""
    left_out = {
        frozenset(filter(None, "|".join(answer.terms.get("parameters", {}).values()).split("|")))
        for answer, _ in _analysed(starts)
    }
    for one, other in combinations(left_out, 2):
        assert len(one ^ other) >= starts[0].start.policy["table"]["minCount"], f"sums that differ by {one ^ other}"


@promise("expressions")
def _criteria_are_allowed_and_single_out_nobody(allowed, starts):
    """Only criteria such as `row >= 3` are drawn, which leave out so many rows."""
    tables = [json.loads(answer.terms["table"]) for answer, _ in _analysed(starts)]
    limits = {int(table["where"].split()[-1]) for table in tables if "where" in table}
    assert allowed or not limits
    for one, other in combinations({0, *limits}, 2):
        assert abs(one - other) >= starts[0].start.policy["table"]["minCount"], f"rows from {one} and from {other}"


@promise("rowSetExceptions")
def _an_exception_allows_no_other_study(_, starts):
    """No study has the code that is drawn, because codes depend on the record's key."""
    assert not any(entry.get("outcome") == "allowed" for start in starts for entry in start.ledger)
    return any(start.refused("rowSets") for start in starts)


@promise("minTimeStep")
def _times_are_coarse(least, starts):
    for entry in _entries(starts):
        assert entry["type"] != "KaplanMeier" or float(entry.get("timeStep", 1)) >= float(least)


# ---- kinds and numbers of tasks


@promise("sendInitialModel")
def _no_initial_model_is_sent(allowed, starts):
    assert allowed or all(sent.is_update for _, sent in _each(starts, "upload"))


@promise("sendStatistics")
def _no_statistics_are_sent(allowed, starts):
    assert allowed or not _each(starts, "statistics")


@promise("merge")
def _no_update_of_others_is_read(allowed, starts):
    assert allowed or not any("update" in sent.fields for _, sent in _each(starts, "download"))


@promise("maxTrainings")
def _trainings_are_limited(most, starts):
    tasks = {update.fields["taskId"] for _, update in _updates(starts)}
    assert len(tasks) <= most, f"updates for the tasks {tasks}"


@promise("maxEvaluations")
def _evaluations_are_limited(most, starts):
    evaluations = _each(starts, "evaluation")
    evaluations += [each for each in _each(starts, "upload") if "evaluation" in each[1].fields.get("report", {})]
    tasks = {sent.fields["taskId"] for _, sent in evaluations}
    assert len(tasks) <= most, f"metrics for the tasks {tasks}"


@promise("maxStatistics")
def _statistics_are_limited(most, starts):
    """A collection has one question of each kind, and belongs to one start and one offer."""
    collections = 0
    for start in starts:
        asked = {(json.dumps(s.terms), s.question["kind"], str(s.question)) for s in start.of_kind("statistics")}
        kinds = Counter((terms, kind) for terms, kind, _ in asked)
        collections += sum(max(n for (of, _), n in kinds.items() if of == terms) for terms in {t for t, _ in kinds})
    assert collections <= most, f"{collections} collections"


@promise("dataset")
def _other_data_sets_do_not_count(_, starts):
    """The other promises show that all starts on one data set count together."""
    most = starts[0].start.policy.get("maxTrainings")
    if not any(start.refused("maxTrainings") for start in starts):
        return False
    tasks = [task.message for start in starts for offer in start.start.offers for task in offer.tasks]
    assert sum(task["kind"] == "TASK_KIND_TRAIN" for task in tasks) > most
    return len({start.start.state_dir for start in starts if start.updates}) > 1


# ---- masks and noise


@promise("secureAggregation.minContributors")
def _values_are_masked_among_enough_learners(least, starts):
    for answer, _ in _analysed(starts):
        assert (answer.question["contributors"] or 0) >= least, answer.question
    for _, sent in _updates(starts) + _each(starts, "statistics", "sums", "maskedMetrics", "maskedVote"):
        # Without masks, words are below 2³⁰ in magnitude, and many are equal. With them, half are above.
        words = np.frombuffer(sent.content, "<i4").astype(np.int64)
        assert np.abs(words).max() >= 2**30, f"{sent.kind} without masks"
        assert len(set(words)) > 0.9 * len(words), f"{sent.kind} that is partly without masks"
        assert min(sent.request.roster["members"], sent.request.roster["minContributors"]) >= least
        assert not sent.request.roster.get("shifts") or sent.terms["codec"] != "CODEC_FLOAT32", "packed without a codec"
        if sent.kind == "statistics" and sent.question["kind"] != "Presence" and not _has_noise(sent):
            assert min((sent.question.get("contributors") or {"": 0}).values()) >= least, sent.question
    for _, sent in _each(starts, "masking"):
        assert "opened" not in sent.fields or sent.request.roster["contributors"] >= least


@promise("secureAggregation.requireAttestations")
def _nothing_is_contributed_without_attestations(_, starts):
    """Neither the site nor the scripted learners have identity keys. test_identity_promises.py has those that do."""
    assert not _updates(starts) + _each(starts, "statistics", "sums", "masking")
    return any("requireAttestations" in sent.text for _, sent in _each(starts, "leave"))


@promise("differentialPrivacy.maxEpsilon")
def _no_row_loses_more_than_the_budget(most, starts):
    total = np.zeros((data.ROWS, len(accountant.ORDERS)))
    for start, update in _updates(starts):
        for training in start.trainings(update):
            assert "stepSize" not in update.fields["report"], "only a share of the noise"
            _check_private_training(training)
            cost = accountant.divergences(training["privacy"]["rate"], training["privacy"]["noise"])
            total[training["rows"]] += len(training["steps"]) * cost
    total += sum(_noisy_answers(starts).values()) * accountant.ORDERS
    spent = accountant.epsilon(total, float(starts[0].start.policy["differentialPrivacy"]["delta"])).max()
    # The two accountants have different orders.
    assert spent <= 1.01 * float(most), f"ε is {spent:.3f}"
    _check_nothing_exact_of_training_rows(starts)


@promise("differentialPrivacy.sharedNoise.minColluders")
def _no_noise_is_shared_without_identity_keys(_, starts):
    """The site has none. tests/unit/learner/privacy/test_shared_noise.py has sites that do."""
    assert not any(update.terms["differentialPrivacy"].get("colluders") for _, update in _updates(starts))
    return any(start.refused("differentialPrivacy.sharedNoise") for start in starts)


def _has_noise(answer):
    return answer.question["kind"] in ("PrivateMeans", "PrivateDeviations")


def _noisy_answers(starts):
    """The divergence of each different answer, divided by the order. Any row may be trained on or held out."""
    costs = {}
    for start, sent in _each(starts, "statistics"):
        privacy, question = sent.terms["differentialPrivacy"], sent.question | {"plan": None}
        # Masks hide whether two answers are equal, and an aggregator may add up those of different learners.
        hidden = "secureAggregation" in sent.terms or start.start.members
        same = str((start.start.state_dir, sent.terms["federationUid"], privacy, sent.terms["table"], question))
        costs[same if hidden else sent.content] = accountant.gaussian(privacy["epsilon"], privacy["delta"]) / 20
        if not hidden:
            # Without noise, the first value of the means, a count of missing values, is 0.
            assert np.frombuffer(sent.content, "<i4")[_WIDE_WORDS : 2 * _WIDE_WORDS].any(), "statistics without noise"
    for start, sent in _each(starts, "evaluation"):
        for sums in (each for each in sent.fields.get("sums", ()) if each["name"] == "noisy_counts"):
            counts, variances = np.reshape(sums["values"], (2, -1))
            assert np.all(counts[1::2] != 0), "a histogram without noise"  # The class never predicts 1.
            assert np.all(np.abs(counts[1::2]) < SIGMAS * np.sqrt(variances[0])), "more noise than is stated"
            costs[counts.tobytes()] = 1 / (
                2 * variances[0] / len({e["learner"] for e in start.noted("evaluated", sent)})
            )
    return costs


def _check_private_training(training):
    """The samples, the noise and the planted row's effect are those that the accountant is told."""
    assert training["privacy"], "an update without noise"
    rate, noise, clip = (training["privacy"][name] for name in ("rate", "noise", "clip"))
    uses = Counter(row for step in training["steps"] for row in step)
    draws = len(training["steps"]) * len(_units(training, training["rows"]))
    sampled = sum(len(_units(training, step)) for step in training["steps"])
    assert sampled <= rate * draws + SIGMAS * np.sqrt(rate * draws) + SIGMAS, "samples that are too large"
    # In units of the noise that all steps together should have.
    scale = noise * np.sqrt(len(training["steps"]))
    update = np.array(training["update"]) * _expected_size(training) / clip / scale
    assert update[data.ROWS :].std() >= 1 - SIGMAS / np.sqrt(2 * data.SPARE), "too little noise"
    assert abs(update[data.PLANTED_ROW]) <= uses[data.PLANTED_ROW] / scale + SIGMAS, "the planted row is not clipped"


def _check_nothing_exact_of_training_rows(starts):
    assert all(_has_noise(sent) for _, sent in _each(starts, "statistics")), "exact statistics"
    assert not _each(starts, "sums"), "analyses"
    for kind, name, rows in _all_figures(starts):
        assert kind == "evaluated", f"the training metric {name}"
        assert rows < 2 * data.HELD_OUT * data.ROWS, f"{name} of {rows} rows, which are not all held out"
    assert not any("localBaseline" in sent.fields for _, sent in _each(starts, "evaluation")), "a local baseline"


@promise("differentialPrivacy.unit")
def _persons_are_sampled_charged_and_counted_as_a_whole(_, starts):
    total = np.zeros((data.ROWS, len(accountant.ORDERS)))
    for start, update in _updates(starts):
        counts = []
        for training in start.trainings(update):
            assert training["privacy"]["persons"], "an update that protects only rows"
            for step in training["steps"]:
                sampled = _units(training, step)
                assert set(step) == {row for row in training["rows"] if data.person_of(row) in sampled}
            persons = list(_units(training, training["rows"]))
            cost = accountant.divergences(training["privacy"]["rate"], training["privacy"]["noise"])
            total[persons] += len(training["steps"]) * cost
            counts.append(len(persons))
        assert int(update.fields["report"]["examples"]) in (sum(counts), *counts), "the number of rows was sent"
    budget = starts[0].start.policy["differentialPrivacy"]
    assert accountant.epsilon(total, float(budget["delta"])).max() <= 1.01 * float(budget["maxEpsilon"])


@promise("differentialPrivacy.metrics")
def _nothing_exact_of_held_out_rows_is_sent(_, starts):
    names = {name for _, name, _ in _all_figures(starts)}
    assert names <= {"noisy_counts"}, f"{names} were sent"
    reasons = {sent.fields["reason"] for _, sent in _each(starts, "warning")}
    assert not reasons & {"RowsLost", "ValuesMissing", "ColumnConstant", "ValuesBeyondBounds", "OddRow"}, reasons
    return bool(names)


@promise("differentialPrivacy.delta")
def _larger_deltas_are_refused(most, starts):
    for _, update in _updates(starts):
        assert update.terms["differentialPrivacy"]["delta"] <= float(most)
