"""Builds the JSON of Grafana's dashboards and panels.

Grafana shrinks the text of a stat panel until it fits. So those have fixed sizes and few values, and lists are tables.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from string import ascii_uppercase
from typing import Any

Json = dict[str, Any]
Words = Mapping[int, tuple[str, str]]
"""The text and the colour that stand for each number."""

COLUMNS = 24
BAR: Json = {"unit": "percentunit", "min": 0, "max": 1, "decimals": 0, "color": {"mode": "fixed", "fixedColor": "blue"}}
BAR_CELL = {**BAR, "custom.cellOptions": {"type": "gauge", "mode": "basic", "valueDisplayMode": "text"}}

_SOURCE = {"type": "prometheus", "uid": "${datasource}"}
_GREY = "#33373f"
_LAST = {"calcs": ["last"]}
"""The default reducer would show NaN as missing data."""
_NAN = {"type": "special", "options": {"match": "nan", "result": {"text": "NaN", "color": "red"}}}
TEXT_CELL = {"custom.cellOptions": {"type": "color-text"}}
METRIC_CELL = {"mappings": [_NAN], **TEXT_CELL}
HIDDEN = "hidden"
"""The title of a column whose query only provides labels."""


@dataclass(frozen=True)
class Column:
    """A table's column. Without a `query`, it shows the label whose name is the title in lower case."""

    title: str
    query: str = ""
    width: int | None = None
    settings: Json = field(default_factory=dict)


def word_cell(words: Words) -> Json:
    return {"mappings": _mappings(words), "custom.cellOptions": {"type": "color-background", "mode": "basic"}}


def state(title: str, description: str, query: str, words: Words) -> Json:
    """Return a coloured panel for one series, with the word for its value and its label `reason`."""
    panel = numbers(title, description, {"{{reason}}": query}, words)
    panel["options"] |= {"colorMode": "background_solid", "orientation": "horizontal"}
    panel["options"]["text"] = {"titleSize": 16, "valueSize": 32}
    return panel


def numbers(title: str, description: str, queries: Mapping[str, str], words: Words | None = None) -> Json:
    """Return a panel with a few current values. `queries` has the PromQL for each name."""
    options = {
        "colorMode": "none",
        "graphMode": "none",
        "textMode": "value_and_name",
        "justifyMode": "center",
        "orientation": "vertical",
        "wideLayout": False,
        "reduceOptions": _LAST,
        "text": {"titleSize": 14, "valueSize": 26},
    }
    return _panel("stat", title, description, queries, options, noValue="Unknown", mappings=_mappings(words or {}))


def coloured_if_any(panel: Json, colours: Mapping[str, str]) -> Json:
    """Give each number of a panel the colour for its name, unless it is 0."""
    panel["options"]["colorMode"] = "background_solid"
    panel["fieldConfig"]["defaults"] |= {
        "mappings": _mappings({0: ("0", _GREY)}),
        "color": _fixed(_GREY),
    }
    panel["fieldConfig"]["overrides"] = [_override(name, {"color": _fixed(colour)}) for name, colour in colours.items()]
    return panel


def bar(title: str, description: str, query: str) -> Json:
    """Return a panel with a bar for a share between 0 and 1."""
    options = {
        "displayMode": "basic",
        "orientation": "horizontal",
        "valueMode": "text",
        "showUnfilled": True,
        "reduceOptions": _LAST,
        "text": {"valueSize": 32},
    }
    return _panel("bargauge", title, description, {title: query}, options, noValue="-", **BAR)


def graph(title: str, description: str, queries: Mapping[str, str], empty: str, unit: str = "none") -> Json:
    """Return a panel with values over time, whose axis begins at 0. It shows the text `empty` if there are none."""
    custom = {"lineInterpolation": "stepAfter", "lineWidth": 2, "showPoints": "auto", "axisSoftMin": 0}
    settings: Json = {"unit": unit, "noValue": empty, "custom": custom, "color": {"mode": "palette-classic"}}
    if unit == "none":
        settings["decimals"] = 0
    return _panel("timeseries", title, description, queries, {}, **settings)


def graph_of_each(variable: str, description: str, queries: Mapping[str, str], empty: str) -> Json:
    """Return a graph that is repeated for each value of a variable, with an axis that fits its values."""
    panel = graph(f"${variable}", description, queries, empty)
    del panel["fieldConfig"]["defaults"]["custom"]["axisSoftMin"]
    del panel["fieldConfig"]["defaults"]["decimals"]
    return panel | {"repeat": variable, "repeatDirection": "h", "maxPerRow": 3}


def table(title: str, description: str, columns: Sequence[Column], empty: str, order: Sequence[str]) -> Json:
    """Return a table that joins its columns' current series by their labels.

    `order` has the titles to sort by, with a minus for a descending order.
    """
    queries = {column.title: column.query for column in columns if column.query}
    panel = _panel("table", title, description, queries, {"cellHeight": "sm"}, noValue=empty, custom={"minWidth": 70})
    fields = {column.title: column.title.lower() for column in columns}
    for target in panel["targets"]:
        target["format"] = "table"
        fields[target["legendFormat"]] = f"Value #{target['refId']}" if len(queries) > 1 else "Value"
    organized = {
        "excludeByName": {"Time": True, fields.get(HIDDEN, "Time"): True},
        "indexByName": {name: index for index, name in enumerate(fields.values())},
        "renameByName": {name: heading for heading, name in fields.items()},
    }
    sorts = [{"sort": [{"field": key.removeprefix("-"), "desc": key.startswith("-")}]} for key in reversed(order)]
    steps = [("merge", {}), ("organize", organized), *(("sortBy", sort) for sort in sorts)]
    panel["transformations"] = [{"id": step, "options": options} for step, options in steps]
    for column in columns:
        settings = {"noValue": "-", "custom.width": column.width, **column.settings}
        panel["fieldConfig"]["overrides"].append(_override(column.title, settings))
    return panel


def choice(label: str, series: str, *, several: bool = False) -> Json:
    """Return a variable that offers the values of a label in `series`. With `several`, all are chosen at first."""
    variable = {
        "name": label,
        "label": label.capitalize(),
        "type": "query",
        "datasource": _SOURCE,
        "query": {"query": f"query_result(group by ({label}) ({series}))", "refId": label},
        "regex": '/="([^"]+)"/',
        "refresh": 2,
        "sort": 1,
    }
    if several:
        variable |= {"multi": True, "includeAll": True, "current": {"text": "All", "value": "$__all"}}
    return variable


def row(height: int, *panels: Json, widths: Sequence[int] = ()) -> list[Json]:
    """Place panels side by side, by default with equal widths."""
    widths = widths or [COLUMNS // len(panels)] * len(panels)
    return [
        panel | {"gridPos": {"x": sum(widths[:index]), "w": widths[index], "h": height}}
        for index, panel in enumerate(panels)
    ]


def dashboard(uid: str, title: str, variables: Sequence[Json], *rows: list[Json]) -> Json:
    panels: list[Json] = []
    y = 0
    for each in rows:
        for panel in each:
            panels.append({"id": len(panels) + 1, **panel, "gridPos": {**panel["gridPos"], "y": y}})
        y += each[0]["gridPos"]["h"]
    source = {
        "name": "datasource",
        "label": "Data source",
        "type": "datasource",
        "query": "prometheus",
        # Grafana would otherwise choose the first one by name, such as that of another cluster.
        "current": {"text": "default", "value": "default"},
    }
    others = {"type": "dashboards", "tags": ["metisfl"], "asDropdown": True, "includeVars": True, "keepTime": True}
    return {
        "uid": uid,
        "title": title,
        "tags": ["metisfl"],
        "schemaVersion": 39,
        "editable": True,
        "graphTooltip": 1,
        "refresh": "30s",
        "time": {"from": "now-6h", "to": "now"},
        "links": [{"title": "MetisFL", **others}],
        "templating": {"list": [source, *variables]},
        "panels": panels,
    }


def _fixed(colour: str) -> Json:
    return {"mode": "fixed", "fixedColor": colour}


def _override(name: str, settings: Json) -> Json:
    properties = [{"id": setting, "value": value} for setting, value in settings.items() if value is not None]
    return {"matcher": {"id": "byName", "options": name}, "properties": properties}


def _mappings(words: Words) -> list[Json]:
    results = {str(number): {"text": text, "color": colour} for number, (text, colour) in words.items()}
    return [{"type": "value", "options": results}] if results else []


def _panel(kind: str, title: str, description: str, queries: Mapping[str, str], options: Json, **settings: Any) -> Json:
    over_time = kind == "timeseries"
    # Grafana's default thresholds would colour every number from 80 on red.
    defaults = {"unit": "none", "color": _fixed("text"), **settings}
    return {
        "type": kind,
        "title": title,
        "description": description,
        "datasource": _SOURCE,
        "fieldConfig": {"defaults": defaults, "overrides": []},
        "options": options,
        "targets": [
            {
                "refId": letter,
                "datasource": _SOURCE,
                "expr": query,
                "legendFormat": legend,
                # With a range, a panel would keep showing the last value of a controller that has died.
                "instant": not over_time,
                "range": over_time,
                # The chart's default scrape interval, from which Grafana derives $__rate_interval.
                "interval": "30s",
            }
            for letter, (legend, query) in zip(ascii_uppercase, queries.items(), strict=False)
        ],
    }
