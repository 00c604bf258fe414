"""Write the tables in docs/reference/metrics.md from the Prometheus metrics and their help texts."""

from prometheus_client import CollectorRegistry

from metisfl.api.documents import WorkDocument
from metisfl.logs import logger
from metisfl_controller.metrics import ControllerMetrics
from metisfl_operator.metrics import OperatorMetrics
from metisfl_operator.watching.overview import GAUGES, Figure
from metisfl_operator.watching.resync import WatchedFederation

from . import ROOT, replace_between

TARGET = ROOT / "docs" / "reference" / "metrics.md"


def page() -> str:
    """The page's text with tables that are up to date."""
    text = TARGET.read_text(encoding="utf-8")
    for process, registry in registries().items():
        begin = f"<!-- {process}: written by hack/metrics-docs -->\n"
        text = replace_between(text, begin, f"<!-- end of {process} -->\n", table(registry))
    return text


def registries() -> dict[str, CollectorRegistry]:
    """Build the controller's and the operator's registries, with a sample per metric: only samples have labels."""
    controller = ControllerMetrics(CollectorRegistry(), "docs", logger("docs"))
    controller.learners("ready", 1)
    controller.loop_cpu("main", 0)
    controller.evaluators("working", 1)
    controller.awaited_sites({"hospital": 0})
    controller.absent_learners(["a-0"])
    controller.awaited_learners(["a-0"], 0)
    work = WorkDocument(activity="Training", fraction=0.5, seconds=60, silent_seconds=0, seconds_left=60)
    controller.long_work({"a-0": work})
    controller.privacy(1, 3, incomplete=False)
    controller.model_metric("accuracy", 0.5, "Learners")
    controller.learner_metrics("a-0", {"accuracy": 0.5})
    operator = OperatorMetrics(CollectorRegistry())
    conditions = (("Queued", "True", "Pending"),)
    figures = tuple(Figure(gauge, labels, 1) for gauge, (labels, _) in GAUGES.items())
    queued = WatchedFederation(generation=1, state="queued", queued="Pending", conditions=conditions, figures=figures)
    operator.follow(lambda: {("docs", "docs"): queued}, lambda: 0.0)
    operator.follow_namespaces(["docs"], lambda _: False)
    return {"controller": controller.registry, "operator": operator.registry}


def table(registry: CollectorRegistry) -> str:
    rows = ["| name | type | labels | meaning |", "|---|---|---|---|"]
    for metric in registry.collect():
        if not metric.samples:
            raise ValueError(f"{metric.name} has no sample; give it one in `registries` of {__file__}")
        name = f"{metric.name}_total" if metric.type == "counter" else metric.name
        labels = ", ".join(f"`{label}`" for label in metric.samples[0].labels if label not in {"federation", "le"})
        rows.append(f"| `{name}` | {metric.type} | {labels} | {metric.documentation} |")
    return "\n".join(rows) + "\n"


def main() -> None:
    TARGET.write_text(page(), encoding="utf-8")
