"""Field types of the Federation object: bounded strings, decimal strings, Kubernetes names and quantities.

Kubernetes objects hold no floats (API conventions), so real numbers are decimal strings here and are read with
`Decimal` where they are used.
"""

from decimal import Decimal
from typing import Annotated, Any

from pydantic import BaseModel, ConfigDict, Field, StringConstraints
from pydantic.alias_generators import to_camel

# Powers of ten as in 1e-3, from 1e-12 to 1e9; _SMALL ends a number below 1 that begins with one digit.
_POWER = r"([eE]([-+]?0?[0-9]|-1[0-2]))?"
_SMALL = r"(\.[0-9]{1,12})?[eE]-(0?[1-9]|1[0-2])"
DECIMAL_PATTERN = rf"^[0-9]{{1,9}}(\.[0-9]{{1,12}})?{_POWER}$"
SIGNED_DECIMAL_PATTERN = rf"^-?[0-9]{{1,9}}(\.[0-9]{{1,12}})?{_POWER}$"
# Above 0 and at most 1.
FRACTION_PATTERN = rf"^(0\.[0-9]{{0,11}}[1-9][0-9]{{0,11}}|1(\.0{{1,12}})?|[1-9]{_SMALL})$"
POSITIVE_DECIMAL_PATTERN = rf"^(0\.[0-9]{{0,11}}[1-9][0-9]{{0,11}}|[1-9][0-9]{{0,8}}(\.[0-9]{{1,12}})?){_POWER}$"
BELOW_HALF_PATTERN = (
    r"^(0(\.[0-4][0-9]{0,11})?|[0-4](\.[0-9]{1,12})?[eE]-0?1|[0-9](\.[0-9]{1,12})?[eE]-(0?[2-9]|1[0-2]))$"
)
BELOW_ONE_PATTERN = rf"^(0(\.[0-9]{{1,12}})?|[0-9]{_SMALL})$"
DECIMAL_PATTERNS = (
    DECIMAL_PATTERN,
    SIGNED_DECIMAL_PATTERN,
    FRACTION_PATTERN,
    POSITIVE_DECIMAL_PATTERN,
    BELOW_HALF_PATTERN,
    BELOW_ONE_PATTERN,
)
NAME_PATTERN = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"
LABEL_VALUE_PATTERN = r"^([A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?)?$"
# The key of a label or an annotation: a name of at most 63 characters, perhaps after a domain and a slash.
LABEL_KEY_PATTERN = r"^([a-z0-9]([-a-z0-9.]*[a-z0-9])?/)?[A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?$"
# The binary and decimal suffixes of resource.Quantity that make sense for storage.
QUANTITY_PATTERN = r"^[0-9]{1,12}(\.[0-9]{1,3})?(k|M|G|T|P|Ki|Mi|Gi|Ti|Pi)?$"
# At least a million bytes, because a smaller amount of memory must be a typing error.
MEMORY_PATTERN = r"^[1-9][0-9]{0,5}(\.[0-9]{1,3})?(M|G|T|Mi|Gi|Ti)$"
_MODULE = r"[A-Za-z_][A-Za-z0-9_]*(\.[A-Za-z_][A-Za-z0-9_]*)*"
MODULE_PATTERN = rf"^{_MODULE}$"
ENTRYPOINT_PATTERN = rf"^{_MODULE}:[A-Za-z_][A-Za-z0-9_]*$"
PROJECT_PATH_PATTERN = r"^[^/.\\][^/\\]*(/[^/.\\][^/\\]*)*/?$"
METRIC_PATTERN = r"^[A-Za-z_][A-Za-z0-9_]*$"
PARAMETER_KEY_PATTERN = r"^[A-Za-z_][A-Za-z0-9_.-]*$"

DecimalString = Annotated[str, StringConstraints(pattern=DECIMAL_PATTERN, max_length=24)]
SignedDecimalString = Annotated[str, StringConstraints(pattern=SIGNED_DECIMAL_PATTERN, max_length=24)]
PositiveDecimalString = Annotated[str, StringConstraints(pattern=POSITIVE_DECIMAL_PATTERN, max_length=24)]
DecimalBelowOne = Annotated[str, StringConstraints(pattern=BELOW_ONE_PATTERN, max_length=24)]
DecimalBelowHalf = Annotated[str, StringConstraints(pattern=BELOW_HALF_PATTERN, max_length=24)]
PositiveFraction = Annotated[str, StringConstraints(pattern=FRACTION_PATTERN, max_length=24)]
GroupName = Annotated[str, StringConstraints(pattern=NAME_PATTERN, min_length=1, max_length=20)]
ObjectName = Annotated[str, StringConstraints(pattern=NAME_PATTERN, min_length=1, max_length=63)]
Quantity = Annotated[str, StringConstraints(pattern=QUANTITY_PATTERN, max_length=20)]
MemoryQuantity = Annotated[str, StringConstraints(pattern=MEMORY_PATTERN, max_length=20)]
LabelValue = Annotated[str, StringConstraints(pattern=LABEL_VALUE_PATTERN, max_length=63)]
LabelKey = Annotated[str, StringConstraints(pattern=LABEL_KEY_PATTERN, max_length=317)]
Image = Annotated[str, StringConstraints(min_length=1, max_length=512)]
Entrypoint = Annotated[str, StringConstraints(pattern=ENTRYPOINT_PATTERN, max_length=253)]
ModuleName = Annotated[str, StringConstraints(pattern=MODULE_PATTERN, max_length=253)]
MetricName = Annotated[str, StringConstraints(pattern=METRIC_PATTERN, min_length=1, max_length=63)]
ParameterKey = Annotated[str, StringConstraints(pattern=PARAMETER_KEY_PATTERN, max_length=63)]
ParameterValue = Annotated[str, StringConstraints(max_length=1024)]
Parameters = Annotated[dict[ParameterKey, ParameterValue], Field(max_length=64)]

# Parts of a pod as Kubernetes defines them. The API server validates them when the pod is applied.
PodPart = Annotated[dict[str, Any], Field(max_length=64)]


class SpecModel(BaseModel):
    """Base class of everything under `spec`: camelCase keys, no unknown keys, immutable values."""

    model_config = ConfigDict(
        alias_generator=to_camel,
        populate_by_name=True,
        extra="forbid",
        frozen=True,
    )


def as_document(model: BaseModel) -> dict[str, Any]:
    """Convert a model to plain JSON as the API server has it: with keys in camelCase, and without null values."""
    return model.model_dump(mode="json", by_alias=True, exclude_none=True)


_UNITS = {
    "": Decimal(1),
    "n": Decimal("1e-9"),
    "u": Decimal("1e-6"),
    "m": Decimal("1e-3"),
    **{prefix: Decimal(1000**power) for power, prefix in enumerate("KMGTPE", 1)},
    **{f"{prefix}i": Decimal(1024**power) for power, prefix in enumerate("KMGTPE", 1)},
}


def quantity(text: str) -> Decimal:
    """The value of a quantity such as '512Mi', '1.5G' or '1000'.

    Also accepts the other forms in which API servers write quantities, such as '1e9' and '1074815565824m'.
    """
    number = text.rstrip("numkKMGTPEi")
    unit = text[len(number) :].replace("k", "K")
    return Decimal(number) * _UNITS[unit]


def quantity_bytes(text: str) -> int:
    """Bytes of a `quantity`, rounded down."""
    return int(quantity(text))
