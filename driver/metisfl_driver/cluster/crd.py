"""The CustomResourceDefinition of `Federation`, generated from the pydantic models that validate it elsewhere."""

from dataclasses import replace
from typing import Any

from metisfl.spec.conditions import FieldPath
from metisfl.spec.constraints import CLUSTER_CONSTRAINTS, CONSTRAINTS
from metisfl.spec.federation import API_GROUP, API_VERSION, KIND, PLURAL, Federation, FederationSpec
from metisfl.spec.field_table import FIXED
from metisfl.spec.reading.documents import yaml_text
from metisfl.spec.status import FederationStatus
from metisfl.spec.structural import Schema, structural_schema
from metisfl_driver.cluster.crd_examples import explained

SINGULAR = "federation"
SHORT_NAME = "mfed"
CATEGORY = "metisfl"


def crd(*, rules: bool = True) -> dict[str, Any]:
    """Return the CustomResourceDefinition, with a stable order of keys.

    Without `rules` it contains no CEL. API servers before 1.25 do not know the field, and those before 1.30 cannot
    bound the cost of `map(…).sum()`, and refuse it. The operator checks the same rules itself.
    """
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{PLURAL}.{API_GROUP}"},
        "spec": {
            "group": API_GROUP,
            "names": {
                "kind": KIND,
                "listKind": f"{KIND}List",
                "plural": PLURAL,
                "singular": SINGULAR,
                "shortNames": [SHORT_NAME],
                "categories": [CATEGORY],
            },
            "scope": "Namespaced",
            "versions": [
                {
                    "name": API_VERSION,
                    "served": True,
                    "storage": True,
                    "subresources": {"status": {}},
                    "additionalPrinterColumns": _printer_columns(),
                    "schema": {"openAPIV3Schema": schema(rules=rules)},
                }
            ],
        },
    }


def crd_yaml(*, rules: bool = True) -> str:
    """Return the CustomResourceDefinition as YAML, as it is stored in manifests/ and in the chart."""
    return yaml_text(crd(rules=rules))


def schema(*, rules: bool = True) -> Schema:
    """The structural schema of a Federation, with constraints across fields as CEL."""
    root: Schema = {
        "type": "object",
        "description": "A federated-learning run: learners that train where their data lives, and a controller that "
        "aggregates their models.",
        "required": ["spec"],
        "properties": {
            "apiVersion": {"type": "string"},
            "kind": {"type": "string"},
            "metadata": {"type": "object"},
            "spec": _with_examples(structural_schema(FederationSpec)),
            "status": structural_schema(FederationStatus),
        },
    }
    if rules:
        _add_rules(root)
    return root


def _with_examples(spec: Schema, parents: str = "") -> Schema:
    """Add examples to the descriptions in `spec`, in place."""
    for name, node in spec.get("properties", {}).items():
        if description := explained(f"{parents}{name}", node.get("description", "")):
            node["description"] = description
        _with_examples(node, f"{parents}{name}.")
    return spec


def _add_rules(root: Schema) -> None:
    """Add CEL rules to the schema: for the name, for constraints across fields, and for fields that cannot change."""
    name_message = "metadata.name must be lower-case letters, digits and '-', at most 40 characters"
    _add_rule(root, (), _name_rule(), name_message)

    for rule in (*CONSTRAINTS, *CLUSTER_CONSTRAINTS):
        place = FieldPath("", root, Federation)
        for key in rule.path:
            place = place.child(key.removesuffix("[]"))
            if key.endswith("[]"):
                place = replace(place, schema=place.schema["items"])
        cel = rule.cel if isinstance(rule.cel, str) else rule.cel(replace(place, name="self"))
        if cel:
            _add_rule(root, rule.path, cel, rule.message)

    for fixed in FIXED:
        _add_rule(root, fixed.path, fixed.cel, fixed.message)


def _name_rule() -> str:
    """Return the constraints on metadata.name as a CEL rule, which is the only way for a schema to restrict it."""
    name_schema = Federation.model_json_schema()["$defs"]["ObjectMeta"]["properties"]["name"]
    max_length = name_schema["maxLength"]
    pattern = name_schema["pattern"]
    return f"size(self.metadata.name) <= {max_length} && self.metadata.name.matches('{pattern}')"


def _add_rule(root: Schema, path: tuple[str, ...], cel: str, message: str) -> None:
    """Add a CEL rule to the schema's node at `path`. A key that ends with [] leads to the items of a list."""
    node = root
    for key in path:
        node = node["properties"][key.removesuffix("[]")]
        if key.endswith("[]"):
            node = node["items"]
    node.setdefault("x-kubernetes-validations", []).append({"rule": cel, "message": message})


def _condition(kind: str, field: str) -> str:
    """Return the JSONPath of one field of a condition."""
    return f'.status.conditions[?(@.type=="{kind}")].{field}'


def _printer_columns() -> list[dict[str, Any]]:
    """Columns of `kubectl get mfed`, also with `-o wide`."""

    def column(name: str, path: str, kind: str = "string", *, wide: bool = False) -> dict[str, Any]:
        definition: dict[str, Any] = {"name": name, "type": kind, "jsonPath": path}
        if wide:
            definition["priority"] = 1
        return definition

    return [
        column("Complete", _condition("Complete", "status")),
        column("Round", ".status.currentRound", "integer"),
        column("Rounds", ".status.maxRounds", "integer"),
        column("Learners", ".status.learners.summary"),
        column("Metric", ".status.result.metrics[0].value"),
        column("Reason", _condition("Progressing", "reason")),
        column("Age", ".metadata.creationTimestamp", "date"),
        column("Queue", _condition("Queued", "reason"), wide=True),
        column("Protocol", ".spec.protocol.type", wide=True),
        column("Rule", ".spec.aggregation.rule", wide=True),
        column("Result", ".status.result.version", "integer", wide=True),
    ]
