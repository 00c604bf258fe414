"""Converts a pydantic model to a Kubernetes structural schema.

A structural schema (OpenAPI 3.0, as required by apiextensions.k8s.io/v1) has no references, no unions with null, no
`const`, no numeric `exclusiveMinimum` and no closed `additionalProperties`, all of which pydantic generates. Models
that cannot be expressed are refused, so that the two never differ without notice.
"""

import ast
import inspect
import json
import textwrap
from collections.abc import Mapping
from functools import cache
from itertools import pairwise
from typing import Any

from pydantic import BaseModel
from pydantic.json_schema import GenerateJsonSchema, JsonSchemaValue
from pydantic_core.core_schema import ModelSchema

Schema = dict[str, Any]

_KEPT = frozenset(
    {"type", "format", "description", "enum", "required", "pattern", "minLength", "maxLength", "minimum", "maximum"}
    | {"multipleOf", "minItems", "maxItems", "minProperties", "maxProperties"}
)
_DROPPED = frozenset({"title", "propertyNames", "$defs"})
_EXTENSION = "x-kubernetes-"
_ANYTHING: Schema = {"type": "object", f"{_EXTENSION}preserve-unknown-fields": True}


class UnsupportedSchemaError(TypeError):
    """The model uses something that a structural schema cannot express."""


def structural_schema(model: type[BaseModel]) -> Schema:
    """The structural schema of a model, with its aliases as keys. Raises UnsupportedSchemaError."""
    schema = model.model_json_schema(by_alias=True, schema_generator=_Described)
    return _Rewriter(schema.get("$defs", {})).rewrite(schema, model.__name__)


class _Described(GenerateJsonSchema):
    """Adds the attributes' docstrings as descriptions.

    Pydantic does the same with `use_attribute_docstrings`, but whenever the models are imported. That would take each
    process a tenth of a second.
    """

    def model_schema(self, schema: ModelSchema) -> JsonSchemaValue:
        """Return a model's schema, with the docstring of each field as its description."""
        result = super().model_schema(schema)
        model = schema["cls"]
        own_classes = model.__mro__[: model.__mro__.index(BaseModel)]
        for parent in reversed(own_classes):
            for name, text in _attribute_docstrings(parent).items():
                key = model.model_fields[name].alias or name
                result["properties"][key]["description"] = text
        return result


@cache  # Finding the source of a class parses its whole module.
def _attribute_docstrings(model: type) -> Mapping[str, str]:
    """Return the docstrings of the annotated attributes by their names, from the source of the class."""
    try:
        source = inspect.getsource(model)
    except OSError:
        # The class was created by a call and has no source.
        return {}
    (definition,) = ast.parse(textwrap.dedent(source)).body
    assert isinstance(definition, ast.ClassDef)
    docstrings = {}
    for attribute, following in pairwise(definition.body):
        match attribute, following:
            case ast.AnnAssign(target=ast.Name(name)), ast.Expr(ast.Constant(str(text))):
                docstrings[name] = inspect.cleandoc(text)
    return docstrings


class _Rewriter:
    def __init__(self, definitions: Mapping[str, Schema]) -> None:
        self._definitions = definitions
        self._definitions_being_inlined: list[str] = []

    def rewrite(self, node: Schema, where: str) -> Schema:
        """Return the structural form of a JSON schema. `where` is the path of its field, for error messages."""
        if "$ref" in node:
            return self._inline_reference(node, where)
        if "anyOf" in node:
            return self._rewrite_optional(node, where)
        if node.get("type") == "object" and not node.get("properties"):
            return self._rewrite_map(node, where)
        result: Schema = {}
        for keyword, value in node.items():
            self._rewrite_keyword(result, keyword, value, where)
        if node.get("type") == "object":
            _strip_defaults_of_union_members(result)
        return result

    def _rewrite_keyword(self, result: Schema, keyword: str, value: Any, where: str) -> None:
        """Write the structural equivalent of one JSON Schema keyword into `result`.

        Raises UnsupportedSchemaError if there is none.
        """
        match keyword:
            case "properties":
                result["properties"] = {name: self.rewrite(child, f"{where}.{name}") for name, child in value.items()}
            case "items":
                # `kubectl apply` and GitOps tools compare lists of a custom resource as a whole. If the API server
                # added a default to an item, it would always differ from the user's file.
                result["items"] = self.rewrite(value, f"{where}[]")
                _defaults_to_descriptions(result["items"])
            case "const":
                result["enum"] = [value]
            case "exclusiveMinimum" | "exclusiveMaximum":
                bound = keyword.removeprefix("exclusive").lower()
                result[bound] = value
                result[keyword] = True
            case "default":
                if (default := _without_empty_values(value)) is not None:
                    result["default"] = default
            case "description":
                result["description"] = " ".join(value.split())
            case "additionalProperties":
                # The API server removes or refuses unknown fields, except in an object that preserves them.
                if value is not False:
                    result[f"{_EXTENSION}preserve-unknown-fields"] = True
            case _ if keyword in _KEPT or keyword.startswith(_EXTENSION):
                result[keyword] = value
            case _ if keyword not in _DROPPED:
                raise UnsupportedSchemaError(f"{where}: a structural schema has no place for '{keyword}'")

    def _inline_reference(self, node: Schema, where: str) -> Schema:
        """Rewrite a schema with `$ref`, by putting the definition that it refers to in its place."""
        name = node["$ref"].removeprefix("#/$defs/")
        if name in self._definitions_being_inlined:
            raise UnsupportedSchemaError(f"{where}: {name} contains itself, and a structural schema must be finite")
        self._definitions_being_inlined.append(name)
        try:
            other_keywords = {keyword: value for keyword, value in node.items() if keyword != "$ref"}
            return self.rewrite({**self._definitions[name], **other_keywords}, where)
        finally:
            self._definitions_being_inlined.pop()

    def _rewrite_optional(self, node: Schema, where: str) -> Schema:
        """Rewrite the union of one type with null as that type alone."""
        members = [member for member in node["anyOf"] if member != {"type": "null"}]
        if len(members) != 1:
            raise UnsupportedSchemaError(f"{where}: one field may have one type, and this has {len(members)}")
        other_keywords = {keyword: value for keyword, value in node.items() if keyword != "anyOf"}
        return self.rewrite({**members[0], **other_keywords}, where)

    def _rewrite_map(self, node: Schema, where: str) -> Schema:
        """Rewrite the schema of an object without fixed keys, which maps strings to values of one type, or to
        anything.
        """
        node = dict(node)
        patterns = node.pop("patternProperties", None)
        values = node.pop("additionalProperties", True)
        if patterns:
            # A structural schema cannot describe keys. The models validate them.
            (values,) = patterns.values()

        # A placeholder property keeps `rewrite` from treating the node as a map again.
        result = self.rewrite({**node, "properties": {"": {}}}, where)
        del result["properties"]
        if values in (True, {}):
            return {**result, **_ANYTHING}
        return {**result, "additionalProperties": self.rewrite(values, f"{where}{{}}")}


def _without_empty_values(value: Any) -> Any:
    """A default value without nulls, which the API server refuses, and without empty members; None if nothing is
    left."""
    if isinstance(value, dict):
        cleaned = {key: _without_empty_values(child) for key, child in value.items()}
        non_empty = {key: child for key, child in cleaned.items() if child is not None}
        return non_empty or None
    if isinstance(value, list):
        return [_without_empty_values(child) for child in value] or None
    return value


def _strip_defaults_of_union_members(node: Schema) -> None:
    """Remove defaults from the optional objects next to an enum called `type`, of which it selects one.

    The API server would otherwise add these defaults to objects whose `type` selects another member. They are moved to
    the description instead.
    """
    properties: dict[str, Schema] = node.get("properties", {})
    if "enum" not in properties.get("type", {}):
        return
    for name, member in properties.items():
        is_optional_object = name not in node.get("required", []) and "properties" in member
        if is_optional_object and "default" not in member:
            _defaults_to_descriptions(member)


def _defaults_to_descriptions(node: Schema) -> None:
    """Remove the defaults of all fields below `node`, in place, and mention them in their descriptions instead."""
    for child in node.get("properties", {}).values():
        if "default" in child:
            default = json.dumps(child.pop("default")).strip('"')
            child["description"] = f"{child.get('description', '')} Default: {default}.".strip()
        _defaults_to_descriptions(child)
