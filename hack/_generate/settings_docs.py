"""Write the tables of environment variables in docs/reference/settings.md from metisfl.variables."""

from metisfl.variables import ControllerVariable, LearnerVariable, OperatorVariable, Variable

from . import ROOT, replace_between

TARGET = ROOT / "docs" / "reference" / "settings.md"
TABLES: dict[str, type[Variable]] = {
    "controller": ControllerVariable,
    "learner": LearnerVariable,
    "operator": OperatorVariable,
}


def page() -> str:
    """The page's text with tables that are up to date."""
    text = TARGET.read_text(encoding="utf-8")
    for process, variables in TABLES.items():
        begin = f"<!-- {process}: written by hack/settings-docs -->\n"
        text = replace_between(text, begin, f"<!-- end of {process} -->\n", table(variables))
    return text


def table(variables: type[Variable]) -> str:
    rows = [f"| `{variable}` | {variable.meaning} | {variable.default} |" for variable in variables]
    return "\n".join(("| variable | meaning | default |", "|---|---|---|", *rows)) + "\n"


def main() -> None:
    TARGET.write_text(page(), encoding="utf-8")
