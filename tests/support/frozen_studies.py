"""Small projects, and their frozen studies."""

from metisfl.project.study import Study
from metisfl.spec import parse_federation


def spec_of(**learner):
    code = {} if "command" in learner else {"entrypoint": "learner:Mine"}
    head = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "study"}}
    return parse_federation(head | {"spec": {"learner": code | learner, "learnerGroups": [{"name": "site"}]}}).spec


def write(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    return folder


def frozen(project, **learner):
    return Study.freeze(spec_of(**learner), [project])
