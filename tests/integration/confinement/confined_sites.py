"""A consortium whose sites run without root, and confine the studies that they get."""

import yaml

from metisfl_site.confinement.gaps import Gap
from metisfl_site.offers import confining
from tests.integration.confinement import unprivileged
from tests.support.consortium import Consortium
from tests.support.waiting import HANG_SECONDS

TEMPLATES = unprivileged.ROOT / "cli" / "metisfl_cli" / "templates"


class Confining(Consortium):
    """The steward's commands also run as the service's user, because they write into its folder."""

    def __init__(self, root, names, policy=None, *, confined=True):
        super().__init__(root, names, policy)
        gaps = [str(gap) for gap in Gap if gap in confining.gaps()]
        for name in names:
            self.prefix[name] = [*unprivileged.prefix(root), "env", "SITE_PASSWORD=secret"]
            if confined:
                self.edit(name, lambda spec: spec.update(confinement="Required", acceptedGaps=gaps))

    def site(self, name, *arguments, status=0):
        if name not in self.serving:
            return super().site(name, *arguments, status=status)
        log = self.root / "steward.log"
        log.unlink(missing_ok=True)
        command = self.start(
            log.stem, "site", *arguments, "--dir", self.root / name, user=name, prefix=self.prefix[name]
        )
        assert command.wait(HANG_SECONDS) == status, log.read_text()
        return log.read_text()

    def change_dataset(self, **changes):
        self.edit("site-a", lambda spec: spec["datasets"]["values"].update(changes))

    def started(self, *options, **spec):
        run = self.run("one", *options, **spec)
        self.approve_everywhere("one", self.offer("one"))
        return run

    def finish(self, run):
        assert run.wait(HANG_SECONDS) == 0, self.logs()
        self.assert_all_have_the_model("one", self.root / "one" / "model.safetensors")

    def learner_log(self):
        return (self.place("site-a", "one") / "learner.log").read_text()


def from_template(group, name, changes=()):
    """Returns the spec's `learner`."""
    (group.project / "learner.py").unlink()
    for file in (TEMPLATES / name).glob("*.py"):
        text = file.read_text()
        (group.project / file.name).write_text(text + "".join(changes) if file.name == "learner.py" else text)
    learner = yaml.safe_load((TEMPLATES / name / "federation.yaml").read_text())["spec"]["learner"]
    return {name: value for name, value in learner.items() if name != "sourceRef"} | {"dataset": "values"}
